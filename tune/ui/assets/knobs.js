// Settings: what can be turned, within which bounds, and who holds it.

import { html, useRef, useState } from './vendor/preact.js';
import { get, pathOf } from './api.js';
import { ask, say } from './dialog.js';
import { goDuration, plural, seconds, time, value as show } from './format.js';
import { canWrite, model, stillSignedIn } from './model.js';
import { usePoll } from './poll.js';
import { settings as words } from './words.js';

const main = { stages: ['concurrency', 'capacity', 'full'], pulled: ['capacity', 'full', 'max_outstanding'], shedder: ['mode'], credit: ['window'], bus: ['shedding', 'max_handlers'] };
const titles = { '': 'Settings', shedder: 'Shedder', credit: 'Credit' };
const kindOf = (name, part) => part || (name ? 'stages' : 'bus');

// useSettings reads the settings of a stage, or the bus for "", whenever they may
// have changed, and now and then: no event tells of a lease that is renewed.
// While the figures are not live the program may have started anew, so then any start will do if the shown one is gone.
export function useSettings(name) {
  return usePoll(async (signal) => {
    const since = writes;
    const orAny = !model.link.up && Boolean(model.link.why);
    const whole = await get(pathOf(name), signal, orAny);
    const parts = (whole.parts ?? []).toReversed(); // the shedder first
    const got = await Promise.all(parts.map((part) => get(pathOf(name, part), signal, orAny)));
    return Object.fromEntries([['', { ...whole, since }], ...parts.map((part, i) => [part, { ...got[i], since }])]);
  }, 5000, [name, model.seen]);
}

// written has the answers to the changes that were made here, by resource and the version that
// they replaced, each with its number among them, the settings that it named, and their owner since.
const written = new Map();
const writtenKey = (resource, version) => `${resource} ${version}`;
let writes = 0;

// withWritten returns a resource with the changes that were made here since it was read. Else the old
// value would come back for a moment, and the next change be refused as if somebody had come between.
// A reading that began after an answer needs none of it, and may be of another start of the program,
// which counts its versions anew.
function withWritten(r) {
  const answer = written.get(writtenKey(r.resource, r.version));
  if (!answer || answer.number <= r.since || answer.version === r.version) return r;
  const settings = Object.entries(r.settings).map(([n, s]) => {
    const c = answer.changes.find((x) => x.setting === n);
    return [n, { ...s, ...(c && { value: c.to, note: c.note }), ...(n in answer.named && { owner: answer.owner }) }];
  });
  return withWritten({ ...r, version: answer.version, settings: Object.fromEntries(settings) });
}

// A write without a hold gives its settings free.
const ownerAfter = ({ actor, hold, on_expiry }) => hold && { actor, kind: 'hold', left: hold, on_expiry, at: Date.now() };

export function Settings({ name, of, draft, setDraft }) {
  if (!of.value) return html`<p class="quiet">${of.problem?.message ?? 'Reading the settings.'}</p>`;
  const credit = withWritten(of.value['']).settings.full?.value === 'credit';
  return Object.entries(of.value).map(([part, r]) => html`<${Group} key=${part} name=${name} part=${part} of=${withWritten(r)} at=${of.at}
    idle=${part === 'credit' && !credit} draft=${draft[part] ?? {}} setDraft=${(d) => setDraft((all) => ({ ...all, [part]: typeof d === 'function' ? d(all[part] ?? {}) : d }))} />`);
}

function Group({ name, part, of, at, idle, draft, setDraft }) {
  const kind = kindOf(name, part);
  const names = Object.keys(of.settings);
  const known = Object.keys(words[kind]);
  names.sort((a, b) => (known.indexOf(a) + 1 || 99) - (known.indexOf(b) + 1 || 99) || a.localeCompare(b));
  const pulled = !part && of.stage?.pull;
  const first = idle ? [] : names.filter((n) => main[pulled ? 'pulled' : kind].includes(n));
  const rest = names.filter((n) => !first.includes(n));
  const knob = (n) => html`<${Knob} key=${n} id=${`${kind}-${n}`} kind=${kind} name=${n} of=${of.settings[n]} at=${at} value=${draft[n]}
    set=${(v) => setDraft((d) => { const next = { ...d, [n]: v }; if (v === undefined || same(v, of.settings[n].value)) delete next[n]; return next; })} />`;
  const touched = rest.some((n) => n in draft) || rest.some((n) => of.settings[n].owner);
  const opened = useRef(false); // it does not close by itself: a hand may only be passing the value in force
  opened.current ||= touched;
  return html`<section class="group" aria-label=${titles[part]} onKeyDown=${askAtEnter}>
    ${!idle && html`<h3>${titles[part]}</h3>`}
    ${part === 'shedder' && model.now?.bus.shedding_off && html`<p class="owner">All shedding is off: <a href="#/bus">limits of the bus</a>.</p>`}
    ${first.map(knob)}
    <details open=${opened.current || undefined} onToggle=${(e) => { opened.current = e.target.open; }}><summary>${idle ? 'Credit settings, not in use' : plural(rest.length, 'more setting')}</summary>${rest.map(knob)}</details>
    <${Apply} name=${name} part=${part} of=${of} draft=${draft} setDraft=${setDraft} />
  </section>`;
}

// Enter after a typed value does what the button does: it asks, and changes nothing yet.
function askAtEnter(e) {
  if (e.key !== 'Enter' || e.isComposing || !e.target.matches('input.value:not([aria-invalid])')) return;
  e.preventDefault(); // or the same stroke would reach the dialog
  e.currentTarget.querySelector('.apply .main')?.click();
}

const same = (a, b) => a === b || (typeof a === 'string' && seconds(a) === seconds(b));

const changesOf = (kind, r, draft) => Object.entries(draft).filter(([n]) => r.settings[n]).map(([n, wanted]) => {
  const from = r.settings[n].value, to = wanted ?? r.settings[n].baseline;
  return { name: n, label: words[kind][n]?.[0] ?? n, from, to, warning: evicts(n, from, to) && 'Dead letters beyond that are deleted at once, and permanently.' };
});

// evicts says that a change tightens a bound of the dead letters, where 0 is none. No undo brings them back.
function evicts(name, from, to) {
  const size = (v) => (typeof v === 'string' ? seconds(v) : v) || Infinity;
  return name.startsWith('letters_max_') && size(to) < size(from);
}

// The program's own value is sent as null: as a number it would follow no other, and bounds would refuse "no limit".
const settingsOf = (r, draft) => Object.fromEntries(Object.entries(draft).map(([n, to]) => [n, same(to, r.settings[n]?.baseline) ? null : to]));

// change asks for new values of settings of one resource, all or nothing.
export function change({ name, part = '', of, draft, after }) {
  const kind = kindOf(name, part), path = pathOf(name, part);
  const where = (name || 'the bus') + (part && ', ' + part);
  ask({
    title: `Change ${where}`, verb: 'Change', method: 'PATCH', path, length: 'hold',
    back: 'shedding' in draft || 'mode' in draft, // as in the API: nobody forgets that shedding is off
    body: { settings: settingsOf(of, draft) }, version: of.version, changes: changesOf(kind, of, draft),
    after: (answer, version, sent) => {
      written.set(writtenKey(answer.resource, version), { ...answer, number: ++writes, named: sent.settings, owner: ownerAfter(sent) });
      after?.();
    },
    fresh: async () => { const r = await get(path); return { body: { settings: settingsOf(r, draft) }, version: r.version, changes: changesOf(kind, r, draft) }; },
    done: (answer) => outcome(kind, answer),
    undo: ({ changes }) => changes.length > 0 && (() => undo(name, part, changes)),
  });
}

// outcome tells what a write has done. It may have taken or ended a hold although no value changed.
function outcome(kind, { changes, owners = [] }) {
  if (!changes.length && !owners.length) return 'It was so already.';
  const label = (c) => words[kind][c.setting]?.[0] ?? c.setting;
  const values = changes.length ? `In force: ${changes.map((c) => `${label(c)} ${show(c.to)}`).join(', ')}.` : 'No value changed.';
  const news = owners.filter((c) => c.from || !changes.length);
  return [values, ...news.map((c) => `${label(c)}: ${ownedNow(c)}.`)].join(' ');
}

function ownedNow({ from, to }) {
  if (!to) return `the ${from.kind} of ${from.actor} has ended`;
  return `${to.actor} holds it ${from && from.actor !== to.actor ? `in place of ${from.actor}` : `for ${time(to.left)}`}`;
}

// undo asks to take changes of one resource back.
export async function undo(name, part, changes) {
  const signedIn = stillSignedIn();
  try {
    const of = await get(pathOf(name, part));
    if (signedIn()) change({ name, part, of, draft: Object.fromEntries(changes.map((c) => [c.setting, c.from])) });
  } catch (problem) {
    if (signedIn()) say('Nothing was undone. ' + problem.message);
  }
}

function Apply({ name, part, of, draft, setDraft }) {
  const list = changesOf(kindOf(name, part), of, draft);
  if (!list.length) return null;
  return html`<div class="apply"><span>${list.map((c) => `${c.label} ${show(c.from)} → ${show(c.to)}`).join(', ')}</span>
    <button onClick=${() => setDraft({})}>Discard</button>
    <button class="main" onClick=${() => change({ name, part, of, draft, after: () => setDraft({}) })}>Change…</button></div>`;
}

// Knob is one setting. value is what the hand has set, undefined if nothing.
function Knob({ id, kind, name, of, at, value, set }) {
  const [label, help, least = 0] = words[kind][name] ?? [name, ''];
  const now = value === undefined ? of.value : value;
  const changed = value !== undefined;
  const text = bounds(of);
  return html`<div class=${'knob' + (changed ? ' changed' : '')}>
    <label for=${id}>${label} <code>${name}</code></label>
    ${canWrite() ? html`<${Control} id=${id} label=${label} of=${of} least=${least} value=${now} set=${set} />` : html`<output id=${id}>${show(of.value)}${unitOf(of)}</output>`}
    <p class="quiet" id=${id + '-help'}>${help} ${text}${of.note && ` ${of.note[0].toUpperCase()}${of.note.slice(1)}.`}
      ${!same(of.value, of.baseline) && html` The program set ${show(of.baseline)}.${canWrite() && html` <button class="plain" onClick=${() => set(of.baseline)}>Back to it</button>`}`}</p>
    ${of.owner && html`<${Owner} owner=${of.owner} at=${at} />`}
  </div>`;
}

// unitOf is what follows a value that is only shown. The API has the units of counts in the plural.
function unitOf({ value, unit, options }) {
  if (options || !unit || unit === 'duration') return '';
  return ' ' + (value === 1 && !unit.includes(' ') ? unit.replace(/ies$/, 'y').replace(/s$/, '') : unit);
}

function bounds({ zero, min, max, max_step: step, min_interval: interval, unit }) {
  const v = unit === 'duration' ? goDuration : show;
  const parts = zero ? [`${unit === 'duration' ? '0s' : '0'}: ${zero}.`] : [];
  if (min !== undefined && max !== undefined) parts.push(`Allowed: ${v(min)} to ${v(max)}.`);
  else if (min !== undefined) parts.push(`At least ${v(min)}.`);
  else if (max !== undefined) parts.push(`At most ${v(max)}.`);
  if (step !== undefined) parts.push(`Steps of up to ${v(step)}.`);
  if (interval) parts.push(`Once in ${time(interval)}.`);
  return parts.join(' ');
}

function Owner({ owner, at }) {
  const left = Math.max(0, seconds(owner.left) - (Date.now() - (owner.at ?? at)) / 1000);
  const who = owner.kind === 'lease' ? `The controller ${owner.actor} steers this` : `${owner.actor} holds this`;
  return html`<p class="owner">${who}, ${time(Math.round(left))} left${owner.on_expiry === 'revert' && ', then back to the program\'s value'}.</p>`;
}

function Control({ id, label, of, least, value, set }) {
  if (of.options) {
    return html`<select id=${id} value=${value} onChange=${(e) => set(e.target.value)} aria-describedby=${id + '-help'}>
      ${of.options.map((o) => html`<option value=${o} selected=${o === value}>${o}</option>`)}</select>`;
  }
  const long = of.unit === 'duration';
  const number = long ? seconds : Number;
  const scale = scaleOf(of, number, least);
  const from = (x) => (long ? goDuration(x) : x);
  const n = number(value);
  const digits = Math.max(show(of.value).length, show(from(scale.at(scale.steps))).length); // not of what the hand sets: the slider would move under it
  const bad = !Number.isFinite(n) || outside(of, n, number);
  return html`<div class="turn">
    <input type="range" min="0" max=${scale.steps} step="1" value=${scale.place(n)} aria-label=${label + ', slider'} aria-valuetext=${show(value)}
      onInput=${(e) => set(from(scale.at(Number(e.target.value))))} />
    <${Field} id=${id} value=${value} long=${long} set=${set} bad=${bad} digits=${digits} />
  </div>`;
}

// What a 0 stands for where the server counts it as above every maximum.
const endless = ['no limit', 'adapts', 'measured', 'the concurrency'];

// outside says that the server would refuse n as too little or too much. It holds only changes to
// the bounds, and lets a 0 that stands for something come back if that is the program's own.
function outside({ value, baseline, zero, min = -Infinity, max = Infinity }, n, number) {
  if (n === number(value) || (zero && n === 0 && number(baseline) === 0)) return false;
  return n < min || (n === 0 && endless.includes(zero) ? Infinity : n) > max;
}

// Field keeps what is typed until it can be read. Till then it is no change: "2,000" is not 2.
function Field({ id, value, long, set, bad, digits }) {
  const [text, setText] = useState(null);
  const read = (t) => (long ? (Number.isNaN(seconds(t)) ? undefined : t.trim()) : t.trim() === '' || !Number.isFinite(Number(t)) ? undefined : Number(t));
  const wrong = bad || (text !== null && read(text) === undefined);
  return html`<input id=${id} class="value" type="text" inputmode=${long ? 'text' : 'decimal'} autocomplete="off" aria-describedby=${id + '-help'} aria-invalid=${wrong ? 'true' : undefined}
    style=${{ width: `calc(${digits}ch + 24px)` }} value=${text ?? show(value)} onInput=${(e) => { setText(e.target.value); set(read(e.target.value)); }} onBlur=${() => setText(null)} />`;
}

// scaleOf maps a slider to values: evenly where the range is small, else so that
// each step is a like part of the value.
function scaleOf(of, number, least) {
  if (of.unit?.startsWith('share')) { // also if it is 0 or 1 now, and looks like a count
    const [from, to] = [Math.ceil(100 * (of.min ?? 0)), Math.floor(100 * Math.min(1, of.max ?? 1))];
    return { steps: to - from, place: (v) => Math.round(100 * v) - from, at: (x) => (from + x) / 100 };
  }
  const values = [number(of.value), number(of.baseline)].filter(Number.isFinite);
  const whole = of.unit !== 'duration' && values.every(Number.isInteger);
  const lo = of.min ?? least;
  const hi = of.max ?? nice(4 * Math.max(...values, whole ? 8 : 0.25));
  if (whole && hi - lo <= 200) return { steps: hi - lo, place: (v) => v - lo, at: (x) => lo + x };
  const steps = 120, unit = Math.max(lo, whole ? 1 : hi / 1e4), grow = Math.log(hi / unit) / (steps - 1);
  const round = (v) => (whole ? Math.round(Number(v.toPrecision(2))) : Number(v.toPrecision(2)));
  const between = Array.from({ length: steps - 1 }, (_, x) => Math.min(hi, Math.max(lo, round(unit * Math.exp(x * grow)))));
  const stops = [...new Set([lo, ...between, hi])]; // each once: a step to the same value would be taken back
  return {
    steps: stops.length - 1,
    place: (v) => stops.reduce((best, stop, x) => (Math.abs(stop - v) < Math.abs(stops[best] - v) ? x : best), 0),
    at: (x) => stops[x],
  };
}

function nice(x) {
  const power = 10 ** Math.floor(Math.log10(x));
  return [1, 2, 5, 10].map((m) => m * power).find((m) => m >= x);
}
