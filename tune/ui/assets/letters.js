// Dead letters: look, send them back to work, or purge them.

import { html, useState } from './vendor/preact.js';
import { get, getExactly } from './api.js';
import { ask } from './dialog.js';
import { ago, at, count, plural } from './format.js';
import { canWrite, model } from './model.js';
import { linkTo } from './parts.js';
import { usePoll } from './poll.js';
import { ends, whyEnded } from './words.js';

const most = 1000; // letters that are read at a time

// gist is both ends of an error, which may hold a whole page that some server has sent. An opened letter has all of it.
const gist = (error) => (error.length > 400 ? `${error.slice(0, 200)} … ${error.slice(-150)}` : error);

// Letters shows alike letters as one, since at night there are thousands of few kinds.
export function Letters({ query }) {
  const [filter, setFilter] = useState({ stage: query.get('stage') ?? '', letter_reason: '', text: '' });
  const [turn, setTurn] = useState(0); // rises to read anew
  const stored = model.now.bus.letters;
  const asked = Object.fromEntries(Object.entries(filter).filter(([, v]) => v));
  const { value, problem } = usePoll(async (signal) => ({ ...await get('v1/letters?' + new URLSearchParams({ ...asked, limit: most }), signal), filter }), 5000, [filter, turn]);
  const list = value?.letters ?? [];
  const after = () => setTurn((n) => n + 1);
  const some = Object.keys(asked).length > 0;
  const partial = Boolean(value?.next);
  const [which, chosen] = some ? counted(list, partial, 'of this filter', asked) : [`all ${plural(stored, 'dead letter')}`, { through: model.now.bus.latest_letter }];
  const none = some && (value?.filter !== filter || !list.length); // the list may still be that of another filter
  return html`<section class="page" aria-labelledby="letters">
    <div class="head"><h2 id="letters">Dead letters <span class="quiet">${count(stored)}</span></h2>
      ${canWrite() && stored > 0 && html`<div class="buttons">
        <button disabled=${none} onClick=${() => redrive(`Redrive ${which}`, chosen, after)}>Redrive ${some ? 'those that match' : 'all'}…</button>
        <button class="danger" disabled=${none} onClick=${() => purge(`Purge ${which}`, chosen, after)}>Purge ${some ? 'those that match' : 'all'}…</button></div>`}</div>
    <${Filter} filter=${filter} set=${setFilter} list=${list} />
    ${problem && html`<p class="note bad" role="alert">${problem.message}</p>`}
    ${value && !list.length && html`<p class="quiet">${some && stored ? 'None matches.' : 'There are none.'}</p>`}
    ${value && !list.length && filter.stage && stored > 0 && html`<p class="quiet">A letter is kept under the stage where it would go on: the next one if that did not take it, or the subscriber of a topic.</p>`}
    <ul class="letters" key=${model.start}>${kinds(list).map((k) => (k.letters.length === 1
    ? html`<${Letter} key=${k.letters[0].id} l=${k.letters[0]} after=${after} />`
    : html`<${Kind} key=${k.key} of=${k} partial=${partial} after=${after} />`))}</ul>
    ${partial && html`<p class="quiet">These are the oldest ${count(most)}. A filter shows others.</p>`}
  </section>`;
}

// counted returns the words and the request for the letters that are listed; it spares those that
// come while the dialog is open. Of a partial list nobody knows how many there are.
function counted(letters, partial, words, which) {
  const last = letters.at(-1)?.seq;
  return partial
    ? [`all dead letters ${words}, also those that are not shown`, { ...which, through: Math.max(last, model.now.bus.latest_letter) }]
    : [`${plural(letters.length, 'dead letter')} ${words}`, { ...which, through: last }];
}

// kinds gathers letters of one stage, reason and error, the most frequent first.
function kinds(letters) {
  const all = new Map();
  for (const l of letters) {
    const key = JSON.stringify([l.stage, l.reason, l.error]);
    if (!all.has(key)) all.set(key, { key, stage: l.stage, reason: l.reason, error: l.error, letters: [] });
    all.get(key).letters.push(l);
  }
  return [...all.values()].sort((a, b) => b.letters.length - a.letters.length);
}

function Kind({ of: { stage, reason, error, letters }, partial, after }) {
  const [open, setOpen] = useState(false);
  const n = letters.length;
  const [what, which] = counted(letters, partial, `of ${stage} with this error`, { stage: stage || undefined, letter_reason: reason, text: error, exact: true }); // a hop may have had no name
  return html`<li><details onToggle=${(e) => { if (e.target === e.currentTarget) setOpen(e.target.open); }}>
      <summary><b class="badge">${count(n)}</b> <b>${stage}</b> <span class="tag">${reason}</span> <span class="error">${gist(error)}</span>
        <span class="quiet"> ${ago(letters[0].last)} to ${ago(letters.at(-1).last)}</span></summary>
      ${open && html`<ul class="letters inner">${letters.slice(0, 50).map((l) => html`<${Letter} key=${l.id} l=${l} after=${after} brief />`)}</ul>
        ${n > 50 && html`<p class="quiet">and ${count(n - 50)} more</p>`}`}
    </details>
    ${canWrite() && html`<div class="buttons">
      <button onClick=${() => redrive(`Redrive ${what}`, which, after, error)}>Redrive these…</button>
      <button class="danger" onClick=${() => purge(`Purge ${what}`, which, after, error)}>Purge these…</button></div>`}
  </li>`;
}

function Filter({ filter, set, list }) {
  const reasons = new Set([...Object.keys(ends), ...list.map((l) => l.reason), filter.letter_reason]); // a shedder's policy may give any
  const stages = new Set([...model.now.stages.map((s) => s.name), filter.stage]); // a hop may have been meant for one that is not there
  const on = (name) => (e) => set({ ...filter, [name]: e.target.value });
  return html`<form class="filter" role="search" onSubmit=${(e) => e.preventDefault()}>
    <label>Stage <select value=${filter.stage} onChange=${on('stage')}><option value="">all</option>
      ${[...stages].filter(Boolean).map((n) => html`<option value=${n} selected=${n === filter.stage}>${n}</option>`)}</select></label>
    <label>Reason <select value=${filter.letter_reason} onChange=${on('letter_reason')}><option value="">all</option>
      ${[...reasons].filter(Boolean).map((k) => html`<option key=${k} value=${k}>${k}</option>`)}</select></label>
    <label>Error <input type="search" placeholder="part of the text" value=${filter.text} onInput=${on('text')} /></label>
  </form>`;
}

function redrive(title, which, after, error = '') {
  ask({
    title, verb: 'Redrive', method: 'POST', path: 'v1/letters/redrive', body: which, ids: true, after, speed: !which.id,
    text: error && html`<code>${gist(error)}</code>`, more: 'Each goes back to the stage where it failed, with the rest of its way before it. What a stage does not take stays here.',
    done: (d) => `${plural(d.redriven, 'letter')} redriven` + (d.refused ? `, ${d.refused} refused and still here, unless evicted or removed meanwhile: ${d.error}` : '') + '.',
  });
}

function purge(title, which, after, error = '') {
  ask({
    title, verb: 'Purge', danger: true, method: 'POST', path: 'v1/letters/purge', body: which, ids: true, after,
    text: error && html`<code>${gist(error)}</code>`, more: 'They cannot be recovered.', done: (d) => `${plural(d.purged, 'letter')} purged.`,
  });
}

function Letter({ l, after, brief }) {
  const [open, setOpen] = useState(false);
  return html`<li><details onToggle=${(e) => setOpen(e.target.open)}>
      <summary>${brief ? html`<b>${l.id}</b>` : html`<b>${l.stage}</b> <span class="tag">${l.reason}</span> <span class="error">${gist(l.error)}</span>`} <span class="quiet">${ago(l.last)}</span></summary>
      ${open && html`<${Detail} l=${l} />`}
    </details>
    ${canWrite() && html`<div class="buttons">
      <button aria-label=${'Redrive letter ' + l.id} onClick=${() => redrive(`Redrive letter ${l.id}`, { id: l.id }, after)}>Redrive</button>
      <button aria-label=${'Purge letter ' + l.id} class="danger" onClick=${() => purge(`Purge letter ${l.id}`, { id: l.id }, after)}>Purge</button></div>`}
  </li>`;
}

// What happened at l.first. After a failed hop the letter has never been in its stage.
export function began(l) {
  if (!l.from) return 'entered the stage';
  return l.reason === 'hop_timeout' ? 'parked' : `entered ${l.from}`;
}

function Detail({ l }) {
  const row = (name, v) => html`<div><dt>${name}</dt><dd>${v}</dd></div>`;
  return html`<dl class="detail">
    ${row('Why', whyEnded(l.reason))}
    ${row('Error', html`<pre>${l.error || 'none'}</pre>`)}
    ${row('Stage', html`<a href=${linkTo(l.stage)}>${l.stage}</a>${l.from && `, came from ${l.from}`}`)}
    ${row('Attempts', `${l.attempts}; ${began(l)} ${at(l.first)}, given up ${at(l.last)}`)}
    ${l.redrives > 0 && row('Redriven', plural(l.redrives, 'time'))}
    ${l.slip?.length > 0 && row('Still to visit', l.slip.join(' → '))}
    ${row('Letter', html`${l.id}, ${l.payload_type}`)}
    ${model.me.payloads && row('Content', html`<${Content} id=${l.id} />`)}
  </dl>`;
}

// Content is read only when somebody asks to see it.
function Content({ id }) {
  const [got, set] = useState(null);
  if (!got) return html`<button onClick=${async () => { try { set(await getExactly(`v1/letters/${id}/content`)); } catch (e) { set({ problem: e.message }); } }}>Show</button>`;
  if (got.problem) return html`<span class="bad">${got.problem}</span>`;
  return html`${got.type}${got.size >= 0 && `, ${count(got.size)} bytes`}${got.redacted && html` <span class="quiet">The program shows only a part.</span>`}
    ${got.headers && html`<pre>${Object.entries(got.headers).map(([k, v]) => `${k}: ${v}`).join('\n')}</pre>`}
    ${got.payload !== undefined && html`<pre>${JSON.stringify(got.payload, null, 2)}</pre>`}`;
}
