// One stage: what it does, what can be turned, how it came here.

import { html, useMemo, useState } from './vendor/preact.js';
import { get, pathOf } from './api.js';
import { Chart } from './chart.js';
import { ask, lift } from './dialog.js';
import { at, because, count, perSecond, plural, share, time } from './format.js';
import { uneven } from './health.js';
import { Settings, useSettings } from './knobs.js';
import { canWrite, courseOf, isTopic, model } from './model.js';
import { Mark, linkTo } from './parts.js';
import { usePoll } from './poll.js';
import { why, whyEnded } from './words.js';

export function Stage({ name, of }) {
  const { s, health } = of;
  const path = pathOf(name);
  const settings = useSettings(name);
  const advice = usePoll((signal) => get(path + '/advice', signal), 5000, [name, s.concurrency]).value;
  const [draft, setDraft] = useState({});
  return html`<section class="panel" aria-labelledby="stage">
    <a class="back" href="#/">← All stages</a>
    <div class="head"><h2 id="stage" tabindex="-1"><${Mark} level=${health.level} />${name}</h2><${Suspend} name=${name} path=${path} s=${s} /></div>
    ${health.notes.map((n) => html`<p class=${'say ' + n.level}>${n.text}</p>`)}
    ${(s.holds ?? []).map((h) => html`<p class="note bad" key=${h.by}>Suspended by ${h.by} since ${at(h.since)}${because(h)}${h.until && `, until ${at(h.until)}`}
      ${canWrite() && html`<br /><button onClick=${() => lift(h, `Resume ${name}`, path, `${name} works again.`)}>Resume</button>`}</p>`)}
    <${Advice} advice=${advice} of=${of} set=${(n) => setDraft({ ...draft, '': { ...draft[''], concurrency: n } })} />
    <${Heat} s=${s} shards=${model.now.bus.shards} />
    <${Settings} name=${name} of=${settings} draft=${draft} setDraft=${setDraft} />
    <${Course} name=${name} path=${path} />
    <${Account} s=${s} />
    <${InFlight} path=${path} s=${s} />
  </section>`;
}

// Whole is the bus itself.
export function Whole() {
  const settings = useSettings('');
  const [draft, setDraft] = useState({});
  return html`<section class="panel" aria-labelledby="stage">
    <a class="back" href="#/">← Overview</a>
    <h2 id="stage" tabindex="-1">Limits of the bus</h2>
    <${Settings} name="" of=${settings} draft=${draft} setDraft=${setDraft} />
    <${Account} s=${{ ...model.now.bus, name: '' }} />
  </section>`;
}

function Suspend({ name, path, s }) {
  if (!canWrite() || s.suspended) return null;
  const r = model.rates.get(name);
  return html`<button onClick=${() => ask({
    title: `Suspend ${name}`, verb: 'Suspend', danger: true, method: 'POST', path: path + '/suspend', length: 'for', done: `${name} is suspended.`,
    text: `No handler starts until it is resumed. Its queue stays and fills: ${count(s.depth)} of ${count(s.capacity)} wait now${r?.known ? `, ${perSecond(r.in)} come in` : ''}.`,
  })}>Suspend</button>`;
}

// Advice is what the readings say about the concurrency.
function Advice({ advice: a, of: { s, cause, serves = 1 }, set }) {
  if (s.suspended || !a) return null;
  if (isTopic(s.name)) return html`<p class="advice">A topic has no handlers: its subscribers have.${cause && html` <a href=${linkTo(cause)}>${cause}</a> holds it up.`}</p>`;
  if (cause) return html`<p class="advice">More handlers would not help here. <a href=${linkTo(cause)}>${cause}</a> holds it up.</p>`;
  if (s.waits_for === 'delays') return html`<p class="advice">More ${s.pull ? 'consumers' : 'handlers'} would not help here: its next work is not due yet.</p>`;
  if (s.in_order) return html`<p class="advice">It is in order and does one at a time${a.for_80 > 0 && `, busy ${share(a.utilisation)} of the time with ${time(a.service)} each`}. More handlers would not help.</p>`;
  if (s.waits_for === 'keys' && s.pull) return html`<p class="advice">More consumers would not help here: most of what waits has the keys of deliveries that are under way.</p>`;
  if (s.pull) return html`<p class="advice">Consumers pull its work${a.for_80 > 0 && `, and take ${time(a.service)} for each`}. How many there are, the program decides.</p>`;
  if (s.waits_for === 'max_handlers') return html`<p class="advice">More handlers would not help here. <a href="#/bus">The bus</a> allows ${count(model.now.bus.max_handlers)} in all stages.</p>`;
  if (s.waits_for === 'credits') return html`<p class="advice">More handlers alone would not help here: each call holds a credit, and all are taken. The window or the queue capacity, whichever is less, says how many there are.</p>`;
  if (s.waits_for === 'keys') return html`<p class="advice">More handlers would not help here: what waits has the keys of calls that are under way, or of retries.</p>`;
  if (s.waits_for === 'dependency') return html`<p class="advice">More handlers would not help here: the shedder lets fewer run, so that what they use can keep up.</p>`;
  if (!a.for_80) return html`<p class="advice quiet">No handler call has ended recently.</p>`;
  if (a.concurrency !== s.concurrency) return null; // it is being read anew
  const want = Math.max(1, Math.ceil(a.for_80 * serves));
  const better = want > s.concurrency && a.utilisation > 0.85;
  const most = Math.min(want, a.credits ?? want);
  return html`<p class="advice">${plural(s.concurrency, 'handler')}, busy ${share(a.utilisation)} of the time with ${time(a.service)} a call.
    ${a.journal && ` That includes the wait for the journal, which is always busy and takes about ${time(a.journal)}.`}
    ${better && html` For all that is offered${serves > 1 && ', with what is refused before it'}, <b>${want}</b> would be busy 80 %.`}
    ${better && most < want && ` Each call holds a credit, so no more than ${most} run until the window or the queue capacity is raised.`}
    ${better && most > s.concurrency && canWrite() && html` <button onClick=${() => set(most)}>Try ${most}</button>`}</p>`;
}

// Heat says that one shard has much more of the work than others.
function Heat({ s, shards }) {
  const even = uneven(s, shards);
  if (!even) return null;
  const { shard, shard_share: part, key_share: key } = s.heat;
  return html`<p class="advice">Shard ${shard} does ${share(part)} of the work; evenly it would be ${share(even)}.
    ${key >= even && html` One key makes ${share(key)} of it, and is handled one at a time however many handlers there are.`}</p>`;
}

function Course({ name, path }) {
  const read = useMemo(() => courseOf(path + '/recent'), [path]);
  const { value, problem } = usePoll(read, 5000, [read]);
  const points = value?.points ?? [];
  return html`<section aria-label="Last 15 minutes">
    <h3>Last 15 minutes</h3>
    <${Chart} label=${'Load of ' + name} unit="/s" points=${points} problem=${problem} series=${[{ name: 'in', of: 'in', colour: 'in' }, { name: 'out', of: 'out', colour: 'out' }, { name: 'refused', of: 'refused', colour: 'bad', fill: true }]} />
    <${Chart} label="Waiting" points=${points} problem=${problem} series=${[{ name: 'waiting', of: 'depth', colour: 'in', fill: true }, { name: 'in handlers', of: 'in_flight', colour: 'out' }]} />
    <${Chart} label="Times" unit="s" points=${points} problem=${problem} series=${[{ name: 'wait p99', of: 'wait_p99', colour: 'in' }, { name: 'mean call', of: 'service', colour: 'out' }]} />
  </section>`;
}

// Account is where everything went since the start.
function Account({ s }) {
  const reasons = (title, of, explain) => Object.entries(of ?? {}).sort((a, b) => b[1] - a[1])
    .map(([k, n]) => html`<tr key=${title + k}><th scope="row">${title} <small>${k}</small></th><td>${count(n)}</td><td class="quiet">${explain(k)}</td></tr>`);
  const row = (title, n, text = '') => html`<tr><th scope="row">${title}</th><td>${count(n)}</td><td class="quiet">${text}</td></tr>`;
  return html`<details><summary>Since the start</summary><table class="account"><tbody>
    ${row(s.name ? 'entered' : 'accepted', s.entered ?? s.accepted)}
    ${row('completed', s.completed)}
    ${s.name && row('gone on', s.hopped, 'to the next stage')}
    ${row('dead letters', s.dead_lettered, html`<a href=${'#/letters' + (s.name && '?stage=' + encodeURIComponent(s.name))}>those that are kept</a>`)}
    ${reasons('dropped', s.dropped, whyEnded)}
    ${row('abandoned', s.abandoned)}
    ${s.name ? row('waiting', s.depth, [s.delayed && `${count(s.delayed)} for their time`, s.parked && `${count(s.parked)} for the next stage`].filter(Boolean).join(', ')) : row('pending', s.pending)}
    ${s.name && row('in handlers', s.in_flight)}
    ${reasons('refused', s.refused, why)}
    ${s.name && row('retried', s.retried)}
  </tbody></table></details>`;
}

function InFlight({ path, s }) {
  const [open, setOpen] = useState(false);
  return html`<details onToggle=${(e) => setOpen(e.target.open)}><summary>In handlers now <span class="quiet">${count(s.in_flight)}</span></summary>
    ${open && html`<${Flights} path=${path} stage=${s.name} />`}</details>`;
}

function Flights({ path, stage }) {
  const { value, problem } = usePoll((signal) => get(path + '/inflight', signal), 2000, [path]);
  const list = value?.in_flight ?? [];
  if (problem?.reason === 'elsewhere' && !value) return html`<p class="note bad" role="alert">${problem.message}</p>`;
  if (value && !list.length) return html`<p class="quiet">Nothing.</p>`;
  return html`<ul class="flights">${list.slice(0, 50).map((f) => html`<li key=${f.id}>
    <span>${f.id}</span><span class=${f.overdue ? 'bad' : ''}>${time(f.age)}${f.overdue && ', overdue'}</span><span class="quiet">${f.attempt > 1 && 'attempt ' + f.attempt}</span>
    ${canWrite() && html`<button onClick=${() => ask({
      title: `Cancel ${f.id} in ${stage}`, verb: 'Cancel it', danger: true, method: 'DELETE', path: `${path}/inflight/${f.id}`, ids: true, done: 'Its context is cancelled.',
      text: 'The context of its handler is cancelled. The envelope ends when the handler returns.',
    })}>Cancel</button>`}
  </li>`)}</ul>${list.length > 50 && html`<p class="quiet">and ${list.length - 50} more</p>`}`;
}
