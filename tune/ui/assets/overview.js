// The first screen: is it healthy, what is refused and why, what changed last,
// and what can be turned.

import { html, useEffect, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { Chart } from './chart.js';
import { Flow } from './flow.js';
import { count, knownRate, seconds, time } from './format.js';
import { overall, untroubled } from './health.js';
import { Entry } from './history.js';
import { isTopic, model } from './model.js';
import { Gauge, Mark, linkTo } from './parts.js';
import { Stage, Whole } from './stage.js';

const shown = 4; // troubled stages at first

// Overview shows the stage that was picked: "" is none, and null the bus itself.
export function Overview({ picked }) {
  const all = overall(model);
  const [first, setFirst] = useState('');
  const worst = all.troubled[0]?.cause || (all.troubled[0]?.s.name ?? all.stages[0]?.s.name ?? '');
  useEffect(() => { if (!first && all.level && (model.recalled || model.noCourse)) setFirst(worst); }); // then it stays: nothing moves under a hand
  useFocusInSight(picked);
  const name = picked || first;
  const one = picked === null ? undefined : all.stages.find((x) => x.s.name === name);
  return html`<div class=${'overview' + (picked !== '' ? ' picked' : '')}>
    <div class="whole">
      <${Verdict} all=${all} />
      <div class="pair">
        <${Troubles} all=${all} />
        <${Latest} />
      </div>
      <${Flow} stages=${all.stages} picked=${one?.s.name} />
      <${Table} stages=${all.stages} picked=${one?.s.name} />
    </div>
    ${picked === null ? html`<${Whole} />` : one ? html`<${Stage} key=${name} name=${name} of=${one} />`
    : picked && html`<section class="panel"><p>There is no stage ${picked}.</p><a href="#/">All stages</a></section>`}
  </div>`;
}

// useFocusInSight takes the focus along in a narrow window, which shows either all stages or one: to
// the top of what was picked, and back to the link that has led there.
function useFocusInSight(picked) {
  const last = useRef({ picked, link: null }).current;
  useLayoutEffect(() => {
    if (picked === last.picked) return;
    last.picked = picked;
    const whole = document.querySelector('.whole');
    if (!whole.offsetParent) {
      if (whole.contains(document.activeElement)) last.link = document.activeElement;
      document.getElementById('stage')?.focus({ preventScroll: true });
      scrollTo(0, 0);
    } else if (picked === '') {
      if (!document.activeElement.closest('header')) (last.link?.isConnected ? last.link : document.getElementById('main')).focus();
      last.link = null;
    }
  }, [picked]);
}

function Verdict({ all }) {
  const { bus } = model.now;
  const r = model.rates.get('');
  const old = !model.link.up; // nobody knows what is now
  const lasted = (since) => time((Date.parse(model.now.at) - Date.parse(since)) / 1000);
  const detaching = model.now.stages.filter((s) => s.detached).map((s) => s.name);
  const busy = bus.max_handlers ? `${count(bus.handlers)} of ${count(bus.max_handlers)}` : count(bus.handlers);
  return html`<section class=${'verdict ' + (old ? '' : all.level)} aria-label="Verdict">
    <div><h2>${old ? 'Last known: ' : all.level && html`<${Mark} level=${all.level} />`}${all.title}</h2>
    <dl class="figures">
      <div><dt>accepted</dt><dd>${knownRate(r, 'in')}</dd></div>
      <div class=${r.refusedSum ? 'bad' : ''}><dt>refused</dt><dd>${knownRate(r, 'refusedSum')}</dd></div>
      <div><dt>completed</dt><dd>${knownRate(r, 'out')}</dd></div>
      <div><dt>pending</dt><dd>${count(bus.pending)}</dd></div>
      <div><dt>handlers at work</dt><dd>${busy}</dd></div>
      <div class=${bus.letters ? 'warn' : ''}><dt>dead letters</dt><dd>${bus.letters ? html`<a href="#/letters">${count(bus.letters)}</a>` : 0}</dd></div>
    </dl>
    ${bus.journal_hangs_since && html`<p>No call of the journal has returned for ${lasted(bus.journal_hangs_since)}. Look at what it writes to. More handlers do not help.</p>`}
    ${bus.journal_errors && html`<p>Entries that the journal has failed to record since the start: ${count(bus.journal_errors)}. After a restart, their work may be done again.</p>`}
    ${detaching.length > 0 && html`<p>Topics that have detached a subscriber since the start: ${detaching.join(', ')}. It gets no more copies unless it subscribes again.</p>`}
    ${bus.callback_hangs_since && html`<p>A completion callback (OnDone) has not returned for ${lasted(bus.callback_hangs_since)}, and others wait behind it.</p>`}
    ${bus.callbacks_behind && html`<p>${count(bus.callbacks_behind)} completion callbacks (OnDone) wait for a slow one. More handlers do not help.</p>`}
    <a href="#/bus">Limits of the bus</a>${bus.shedding_off && html`<span class="owner"> All shedding is off.</span>`}</div>
    <${Chart} label="Load of the bus in the last 15 minutes" unit="/s" points=${model.course} problem=${model.noCourse} height=${104} beside
      series=${[{ name: 'accepted', of: 'in', colour: 'in' }, { name: 'refused', of: 'refused', colour: 'bad', fill: true }, { name: 'failed', of: 'failed', colour: 'warn' }]} />
  </section>`;
}

function Troubles({ all }) {
  const [more, setMore] = useState(false);
  const list = more ? all.troubled : all.troubled.slice(0, shown);
  return html`<section aria-labelledby="wrong">
    <h3 id="wrong">What is wrong</h3>
    ${!list.length && all.level && html`<p class="quiet">${untroubled(model)}</p>`}
    <ul class="troubles">${list.map(({ s, health, cause }) => html`<li key=${s.name}>
      <${Mark} level=${health.level} />
      <div><a href=${linkTo(s.name)}>${s.name}</a>
        ${health.notes.slice(0, 2).map((n) => html`<p>${n.text}</p>`)}
        ${cause && html`<p>Look at <a href=${linkTo(cause)}>${cause}</a>, which holds it up.</p>`}
        ${s.dead_lettered > 0 && html`<p><a href=${'#/letters?stage=' + encodeURIComponent(s.name)}>Its dead letters</a></p>`}</div>
    </li>`)}</ul>
    ${all.troubled.length > shown && html`<button class="plain" aria-expanded=${more} onClick=${() => setMore(!more)}>${more ? 'Show fewer' : `Show all ${all.troubled.length}`}</button>`}
  </section>`;
}

function Latest() {
  const all = model.changes;
  return html`<section aria-labelledby="latest">
    <h3 id="latest">Last changes</h3>
    ${model.noChanges ? html`<p class="quiet">${model.noChanges}</p>` : !all.length && html`<p class="quiet">None since the program started.</p>`}
    <ol class="entries">${all.slice(0, 4).map((e) => html`<${Entry} key=${e.seq} entry=${e} />`)}</ol>
    ${all.length > 4 && html`<a href="#/changes">All changes</a>`}
  </section>`;
}

const columns = [
  ['Stage', (x) => x.s.name],
  ['Waiting', (x) => -x.s.depth],
  ['Busy', (x) => -x.s.in_flight / x.s.concurrency],
  ['In', (x) => -x.r.in],
  ['Out', (x) => -x.r.out],
  ['Refused', (x) => -x.r.refusedSum],
  ['Wait p99', (x) => -x.wait],
];

// Table has every stage in the order of registration, or sorted: then it sorts
// when it is asked to, and does not jump each second.
function Table({ stages, picked }) {
  const [text, setText] = useState('');
  const [order, setOrder] = useState({ by: -1, names: [] });
  const sort = (i) => {
    const key = columns[i][1];
    const list = stages.map((x) => ({ name: x.s.name, k: key({ ...x, wait: waitOf(x.s.name) }) }));
    list.sort((a, b) => (a.k < b.k ? -1 : a.k > b.k ? 1 : a.name.localeCompare(b.name, 'en', { numeric: true })));
    setOrder({ by: i, names: list.map((x) => x.name) });
  };
  let rows = stages;
  if (order.by >= 0) {
    const place = new Map(order.names.map((n, i) => [n, i]));
    rows = [...stages].sort((a, b) => (place.get(a.s.name) ?? 1e9) - (place.get(b.s.name) ?? 1e9));
  }
  const wanted = text.trim().toLowerCase();
  if (wanted) rows = rows.filter((x) => x.s.name.toLowerCase().includes(wanted));
  return html`<section aria-labelledby="stages">
    <div class="head"><h3 id="stages">Stages <span class="quiet">${stages.length}</span></h3>
      ${stages.length > 8 && html`<input type="search" aria-label="Find a stage" placeholder="Find a stage" value=${text} onInput=${(e) => setText(e.target.value)} />`}</div>
    <table class="stages">
      <thead><tr>${columns.map(([title], i) => html`<th scope="col" aria-sort=${order.by === i ? (i ? 'descending' : 'ascending') : undefined}>
        <button class="plain" onClick=${() => sort(i)}>${title}</button></th>`)}</tr></thead>
      <tbody>${rows.map((x) => html`<${Row} key=${x.s.name} x=${x} picked=${picked === x.s.name} />`)}</tbody>
    </table>
    ${!rows.length && html`<p class="quiet">${wanted ? 'No stage has that in its name.' : 'The bus has no stage.'}</p>`}
  </section>`;
}

const waitOf = (name) => seconds(model.latest[name]?.wait_p99 ?? '0s');

function Row({ x: { s, r, health }, picked }) {
  const point = model.latest[s.name];
  const top = r.refused[0];
  return html`<tr class=${picked ? 'picked' : ''}>
    <th scope="row"><${Mark} level=${health.level} /><a href=${linkTo(s.name)} title=${s.name} aria-current=${picked ? 'true' : undefined}>${s.name}</a></th>
    <td data-name="waiting"><${Gauge} part=${s.depth} whole=${s.capacity} /></td>
    <td data-name="busy">${isTopic(s.name) ? html`<span class="quiet" title="with its subscribers">${count(s.in_flight)} under way</span>`
      : s.pull ? html`<span class="quiet" title="held by its consumers">${count(s.in_flight)} pulled</span>` : html`<${Gauge} part=${s.in_flight} whole=${s.concurrency} calm />`}</td>
    <td data-name="in">${knownRate(r, 'in')}</td>
    <td data-name="out">${knownRate(r, 'out')}</td>
    <td data-name="refused" class=${r.refusedSum ? 'bad' : 'quiet'}>${knownRate(r, 'refusedSum')}${top && html` <small>${top.why}</small>`}</td>
    <td data-name="wait p99">${point ? time(point.wait_p99) : ''}</td>
  </tr>`;
}
