// What the page knows. One object, changed in one place, told to one listener.

import { follow, get, maxAge } from './api.js';

const windowSize = 10; // seconds that rates are taken over

export const model = {
  phase: 'boot', // 'boot', 'locked' or 'open'
  me: null,
  problem: null, // why it is locked
  revoked: false, // that is a token which had been taken
  link: { up: false, why: null, since: 0 }, // since: when figures were last fresh
  links: 0, // how often a stream has begun
  start: null, // names the start of the program that has sent it
  now: null, // the latest statistics
  rates: new Map(), // of each stage, with the seconds since it was seen to start a call, and of the bus under ""
  course: [], // the last fifteen minutes of the bus
  latest: {}, // the last point of each stage
  graph: { stages: [], edges: [] },
  recalled: false, // whether course and latest were read
  noCourse: null, // why their last reading has failed
  changes: [], // the history, newest first
  noChanges: '', // says why it is not all there
  seen: 0, // rises when settings or holds may have changed
};

let listener = () => {};
let told = false;

export function tell(patch) {
  Object.assign(model, patch);
  if (told) return;
  told = true;
  setTimeout(() => { told = false; listener(); }); // a hidden tab has no animation frames, but a title
}

export const listen = (f) => { listener = f; };

// A topic has no handlers of its own: what is in flight is with its subscribers.
export const isTopic = (name) => model.graph.stages.some((s) => s.name === name && s.kind === 'topic');

export const canWrite = () => model.me?.role === 'write';

// stillSignedIn returns a function that says whether the session of now lasts: an answer may come after its end.
export function stillSignedIn() {
  const { me } = model;
  return () => model.me === me;
}

let session = null;
let reading = null; // ends what is read for the latest stream

// open looks who we are and starts to follow the bus. It throws what refused it.
export async function open() {
  const me = await get('v1/me');
  close();
  session = new AbortController();
  const { signal } = session;
  tell({ phase: 'open', me, problem: null });
  document.addEventListener('visibilitychange', onShown, { signal });
  follow(onEvent, onLink, signal);
}

// close forgets everything that was read.
export function close(problem = null) {
  session?.abort();
  reading?.abort();
  forget();
  tell({
    revoked: Boolean(model.me) && problem?.status === 401,
    phase: 'locked', me: null, problem, start: null, now: null, rates: new Map(), link: { up: false, why: null, since: 0 },
  });
  listener(); // at once: a view whose own reading comes in meanwhile would find nothing
}

// forget drops what holds for one start of the program only.
function forget() {
  readings.length = 0;
  tell({ recalled: false, course: [], noCourse: null, latest: {}, graph: { stages: [], edges: [] }, changes: [], noChanges: 'Reading the changes.' });
}

function onLink(up, since = Date.now()) {
  if (up === true) {
    model.link.since = since;
    if (!model.link.up) tell({ link: { ...model.link, up: true, why: null } });
    return;
  }
  if (up.status === 401 || up.status === 403) close(up);
  else tell({ link: { ...model.link, up: false, why: up } });
}

// A browser lets the timers of a hidden tab run once a minute, or not at all: nothing has noticed that its figures aged.
function onShown() {
  if (model.link.up && Date.now() - model.link.since > maxAge) tell({ link: { ...model.link, up: false } });
}

let streamed = 0; // how many changes events have brought

function onEvent(name, data) {
  switch (name) {
    case 'begin':
      if (data !== model.start) forget();
      tell({ start: data, links: model.links + 1, seen: model.seen + 1 });
      reading?.abort();
      reading = new AbortController();
      recall(reading.signal);
      refresh(reading.signal);
      break;
    case 'stats':
      tell({ now: data, rates: ratesOf(data) });
      break;
    case 'change':
      if (model.changes.some((e) => e.seq === data.seq && e.at === data.at)) break;
      streamed++;
      tell({ changes: [data, ...model.changes].slice(0, 1000), seen: model.seen + 1 });
      break;
    case 'state':
      if (data.state === 'stalled' || data.state === 'unstalled') break; // the statistics tell
      tell({ seen: model.seen + 1 });
      break;
    case 'lost':
      recall(reading.signal);
  }
}

// recall reads the latest part of the history, in place of what was known before.
async function recall(signal) {
  const before = streamed;
  try {
    const { latest } = await get('v1/history?after=18446744073709551615', signal);
    const page = await get('v1/history?limit=1000&after=' + Math.max(0, latest - 1000), signal);
    const last = page.entries.at(-1)?.seq ?? 0;
    const meanwhile = model.changes.slice(0, streamed - before).filter((e) => e.seq > last);
    tell({ changes: [...meanwhile, ...page.entries.reverse()], noChanges: '' });
  } catch (problem) {
    if (signal.aborted) return;
    tell({ noChanges: 'Changes may be missing here. ' + problem.message });
    setTimeout(() => recall(signal), 5000);
  }
}

// refresh reads what changes slowly, until it is aborted.
async function refresh(signal) {
  const readCourse = courseOf('v1/recent');
  while (!signal.aborted) {
    try {
      const [graph, recent] = await Promise.all([get('v1/graph', signal), readCourse(signal)]);
      const edges = graph.edges.filter((e) => !e.unsubscribed); // no work takes these ways any more
      tell({ recalled: true, noCourse: null, graph: { ...graph, edges }, latest: recent.latest ?? {}, course: recent.points });
    } catch (problem) {
      if (!signal.aborted) tell({ noCourse: problem });
    }
    await new Promise((done) => { setTimeout(done, 5000); });
  }
}

// courseOf returns a function that reads the last fifteen minutes at path. It asks only for
// what is new, but for all after a break: another start of the program counts anew.
export function courseOf(path) {
  let known = { links: 0, points: [] };
  return async (signal) => {
    const { links } = model;
    const old = known.links === links ? known.points : [];
    const recent = await get(path + '?after=' + (old.at(-1)?.seq ?? 0), signal);
    known = { ...recent, links, points: [...old, ...recent.points].slice(-180) };
    return known;
  };
}

const readings = [];

function ratesOf(now) {
  const at = Date.parse(now.at);
  if (readings.length && (now.bus.accepted < readings.at(-1).bus.accepted || at < readings.at(-1).t)) readings.length = 0;
  const lastStart = (s) => {
    const was = readings.at(-1)?.stages.get(s.name);
    return was?.delivered === s.delivered ? was.lastStart : at;
  };
  const flat = { t: at, bus: now.bus, stages: new Map(now.stages.map((s) => [s.name, { ...s, lastStart: lastStart(s) }])) };
  readings.push(flat);
  while (readings.length > 2 && at - readings[0].t > windowSize * 1000) readings.shift();
  const old = readings[0];
  const rates = new Map([['', rateOf(now.bus, old.bus, (at - old.t) / 1000)]]);
  const earlier = readings.filter((x) => x.t < at);
  const isNew = (s, gauge) => earlier.length > 0 && !earlier.some((x) => x.stages.get(s.name)?.[gauge]);
  for (const s of flat.stages.values()) {
    const first = readings.find((x) => x.stages.has(s.name)); // it may be younger than the window
    rates.set(s.name, {
      ...rateOf(s, first.stages.get(s.name), (at - first.t) / 1000), quiet: (at - s.lastStart) / 1000,
      newlyParked: isNew(s, 'parked'), newWaiters: isNew(s, 'waiters'), // no earlier reading of the window has any
    });
  }
  return rates;
}

function rateOf(now, old, secs) {
  const rise = (a = 0, b = 0) => (secs > 0 ? Math.max(0, a - b) / secs : 0);
  const byReason = (field) => Object.entries(now[field] ?? {})
    .map(([why, n]) => ({ why, rate: rise(n, old[field]?.[why]) }))
    .filter((r) => r.rate > 0).sort((a, b) => b.rate - a.rate);
  const sum = (list) => list.reduce((n, r) => n + r.rate, 0);
  const refused = byReason('refused'), dropped = byReason('dropped');
  return {
    known: secs > 0,
    accepted: rise(now.accepted, old.accepted),
    in: rise(now.entered ?? now.accepted, old.entered ?? old.accepted),
    out: rise((now.hopped ?? 0) + now.completed, (old.hopped ?? 0) + (old.completed ?? 0)),
    refused, dropped, refusedSum: sum(refused), droppedSum: sum(dropped),
    letters: rise(now.dead_lettered, old.dead_lettered), abandoned: rise(now.abandoned, old.abandoned),
    unrecorded: rise(now.journal_errors, old.journal_errors),
  };
}
