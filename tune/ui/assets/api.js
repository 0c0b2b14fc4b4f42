// The tuning API as this page uses it. The token lives in this module's memory
// alone: it is never stored and never part of an address.

const base = new URL('../', document.baseURI);
let token = '';

export const setToken = (t) => { token = t; };

// Refused is an answer that is not a success, or no answer at all.
export class Refused extends Error {
  constructor(status, problem) {
    super(problem.detail || problem.title || 'The request failed.');
    Object.assign(this, { faults: [], ...problem, status });
  }
}

function headers(more) {
  const h = new Headers(more);
  if (token) h.set('Authorization', 'Bearer ' + token);
  return h;
}

async function reach(path, options) {
  try {
    return await fetch(new URL(path, base), { cache: 'no-store', redirect: 'manual', referrerPolicy: 'no-referrer', ...options });
  } catch (e) {
    if (e.name === 'AbortError') throw e;
    throw new Refused(0, { reason: 'offline', detail: 'The server does not answer.' });
  }
}

const turnedAway = (answer) => answer.status === 409 && answer.headers.has('Seda-Start'); // no other conflict has that header

async function success(answer) {
  if (answer.ok) return answer;
  if (answer.type === 'opaqueredirect') { // not followed, since it would lead the token elsewhere; the API has none
    throw new Refused(0, { reason: 'offline', detail: 'A proxy redirects, perhaps to a login: reload this page.' });
  }
  if (turnedAway(answer)) {
    throw new Refused(409, { reason: 'elsewhere', detail: 'Nothing was changed: this has reached another replica than the one that is shown, or the program has started anew.' });
  }
  let problem = {};
  try { problem = await answer.json(); } catch { /* a proxy answered, say */ }
  const reason = answer.status >= 500 ? 'offline' : 'unknown'; // a proxy may have passed the request on
  throw new Refused(answer.status, { reason, title: 'The server answered ' + answer.status + '.', ...problem });
}

let shown; // the start of the program whose figures are followed
const startOf = (answer) => answer.headers.get('Seda-Start');
const isOf = (start, answer) => !start || !startOf(answer) || startOf(answer) === start;
const attempts = 16;
let balanced = false; // asking again has once led from another start to the one that was sought

// seek asks until that start of the program answers: a balancer may lead each request to another replica.
// It calls again before each repetition, and returns the last answer if all were of others.
async function seek(path, signal, start, again) {
  for (let n = 1; ; n++) {
    const answer = await reach(path, { headers: headers(start ? { 'Seda-Start': start } : {}), signal });
    balanced ||= n > 1 && isOf(start, answer);
    if (isOf(start, answer) || n === attempts) return answer;
    answer.body?.cancel().catch(() => {});
    again?.();
  }
}

// read returns an answer of the start that is shown, or with orAny that of another if there is none.
async function read(path, signal, orAny) {
  const answer = await seek(path, signal, shown);
  if (orAny || isOf(shown, answer)) return success(answer);
  answer.body?.cancel().catch(() => {});
  throw new Refused(0, { reason: 'elsewhere', detail: 'Only another replica than the one that is shown has answered, or the program has started anew. If this address leads to several replicas, open the page at the address of one.' });
}

export const get = async (path, signal, orAny) => (await read(path, signal, orAny)).json();

// getExactly is get for what is to be shown by JSON.stringify: numbers keep their digits, which an id of 64 bits would not.
export async function getExactly(path) {
  const answer = await read(path);
  return JSON.parse(await answer.text(), (_, v, of) => (typeof v === 'number' && of && String(v) !== of.source ? JSON.rawJSON(of.source) : v));
}

// newKey names one write, so that sending it again does it once.
export const newKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (b) => b.toString(16).padStart(2, '0')).join('');

// send writes. Only the start of the program that is named does it: another one has other figures, and does not know the key.
// Behind a balancer it is repeated like a read. In a round robin it would else always miss, coming after a read that has hit.
export async function send(method, path, body, { key = newKey(), version, start } = {}) {
  const h = headers({ 'Idempotency-Key': key });
  if (start) h.set('Seda-Start', start);
  if (body) h.set('Content-Type', 'application/json');
  if (version) h.set('If-Match', `"${version}"`);
  const attempt = () => reach(path, { method, headers: h, body: body && JSON.stringify(body) });
  let answer = await attempt();
  for (let n = 1; balanced && turnedAway(answer) && n < attempts; n++) {
    answer.body?.cancel().catch(() => {});
    answer = await attempt();
  }
  await success(answer);
  return answer.json().catch(() => { throw new Refused(0, { reason: 'offline', detail: 'The answer broke off.' }); });
}

// stage is the path of a stage, or of the bus for "".
export const pathOf = (stage, part = '') => 'v1/' + (stage ? 'stages/' + encodeURIComponent(stage) : 'bus') + (part && '/' + part);

const silence = 5000; // statistics come each second: then the connection is dead
export const maxAge = 5000; // of figures that are called live

// follow reads events until it is aborted, and connects again when the stream
// ends: to the same start of the program, if that is to be had.
// on gets (name, data), and "begin" with the start ahead of each stream and of the figures of another start;
// link gets true when it is up, with the time of the figures if they are not of now, else why it is not.
// It does not ask for what it has missed: another start of the program may answer.
// A hidden tab asks for the statistics instead, which its title needs: a browser has six
// connections to a server for all its tabs, and with a stream on each no write would be sent.
export async function follow(on, link, signal) {
  let wait = 250;
  let refused = false; // then any start will do: the one that is shown may be shutting down
  shown = undefined;
  signal.addEventListener('abort', () => { shown = undefined; });
  while (!signal.aborted) {
    const cut = new AbortController();
    const stop = () => cut.abort();
    signal.addEventListener('abort', stop, { once: true });
    let timer = setTimeout(stop, silence);
    const heard = () => { clearTimeout(timer); timer = setTimeout(stop, silence); };
    try {
      const { hidden } = document;
      let asked = Date.now();
      const answer = await success(await seek(hidden ? 'v1/stages' : 'v1/events', cut.signal, refused ? null : shown, () => { heard(); asked = Date.now(); }));
      refused = false;
      if (!hidden || shown === undefined || (startOf(answer) ?? shown) !== shown) on('begin', shown = startOf(answer));
      if (hidden) {
        on('stats', await answer.json());
        wait = 1000;
        link(true);
      } else {
        await stream(answer, asked, on, (made) => {
          heard();
          wait = 250;
          if (!made) return;
          link(true, made);
          // The buffers of a slow line hold minutes of figures. A new stream begins with the present.
          if (Date.now() - made > maxAge) throw new Refused(0, { reason: 'slow', detail: 'The line is too slow.' });
        });
      }
    } catch (e) {
      if (signal.aborted) return;
      refused ||= e.status > 0;
      link(e instanceof Refused ? e : new Refused(0, { reason: 'offline', detail: 'The connection was lost.' }));
    } finally {
      clearTimeout(timer);
      stop(); // a stream that was given up would go on filling the line
      signal.removeEventListener('abort', stop);
    }
    await new Promise((done) => { setTimeout(done, wait * (0.75 + Math.random() / 2)); });
    wait = Math.min(wait * 2, 5000);
  }
}

// stream reads events until the tab is hidden, and calls alive whenever something has come:
// with the time at which its latest statistics were made, by this machine's clock, or 0 before the first.
async function stream(answer, asked, on, alive) {
  let made = 0;
  let offset = null; // between the two clocks, which need not agree
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; !document.hidden;) {
    const { done, value } = await reader.read();
    if (done) throw new Refused(0, { reason: 'offline', detail: 'The server ended the stream.' });
    const frames = (rest + value).split('\n\n');
    rest = frames.pop();
    for (const f of frames) {
      const event = parse(f);
      if (!event.data) continue;
      const data = JSON.parse(event.data);
      on(event.name, data);
      if (event.name !== 'stats') continue;
      const at = Date.parse(data.at);
      offset = Math.min(offset ?? asked - at, Date.now() - at); // the first were made when asked for, none after they came
      made = at + offset;
    }
    alive(made);
  }
  await reader.cancel();
}

function parse(frame) {
  const event = { name: 'message', data: '' };
  for (const line of frame.split('\n')) {
    const i = line.indexOf(':');
    if (i < 1) continue;
    const text = line.slice(i + 1).replace(/^ /, '');
    if (line.startsWith('event:')) event.name = text;
    else if (line.startsWith('data:')) event.data += text;
  }
  return event;
}
