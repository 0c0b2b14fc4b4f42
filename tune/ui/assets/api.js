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

async function ask(path, options) {
  let answer;
  try {
    answer = await fetch(new URL(path, base), { cache: 'no-store', redirect: 'manual', referrerPolicy: 'no-referrer', ...options });
  } catch (e) {
    if (e.name === 'AbortError') throw e;
    throw new Refused(0, { reason: 'offline', detail: 'The server does not answer.' });
  }
  if (answer.ok) return answer;
  if (answer.type === 'opaqueredirect') { // not followed, since it would lead the token elsewhere; the API has none
    throw new Refused(0, { reason: 'offline', detail: 'A proxy redirects, perhaps to a login: reload this page.' });
  }
  if (answer.status === 409 && answer.headers.has('Seda-Start')) { // no other conflict has that header
    throw new Refused(409, { reason: 'elsewhere', detail: 'Nothing was changed: this has reached another replica than the one that is shown, or the program has started anew.' });
  }
  let problem = {};
  try { problem = await answer.json(); } catch { /* a proxy answered, say */ }
  const reason = answer.status >= 500 ? 'offline' : 'unknown'; // a proxy may have passed the request on
  throw new Refused(answer.status, { reason, title: 'The server answered ' + answer.status + '.', ...problem });
}

// read refuses an answer that says that it is of another start of the program than the one that is named.
async function read(path, signal, start) {
  const answer = await ask(path, { headers: headers(), signal });
  const of = answer.headers.get('Seda-Start');
  if (!start || !of || of === start) return answer;
  answer.body?.cancel();
  throw new Refused(0, { reason: 'elsewhere', detail: 'This was read from another replica than the one that is shown, or the program has started anew. If this address leads to several replicas, open the page at the address of one.' });
}

export const get = async (path, signal, start) => (await read(path, signal, start)).json();

// getExactly is get for what is to be shown by JSON.stringify: numbers keep their digits, which an id of 64 bits would not.
export async function getExactly(path, start) {
  const answer = await read(path, undefined, start);
  return JSON.parse(await answer.text(), (_, v, of) => (typeof v === 'number' && of && String(v) !== of.source ? JSON.rawJSON(of.source) : v));
}

// newKey names one write, so that sending it again does it once.
export const newKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (b) => b.toString(16).padStart(2, '0')).join('');

// send writes. Only the start of the program that is named does it: another one has other figures, and does not know the key.
export async function send(method, path, body, { key = newKey(), version, start } = {}) {
  const h = headers({ 'Idempotency-Key': key });
  if (start) h.set('Seda-Start', start);
  if (body) h.set('Content-Type', 'application/json');
  if (version) h.set('If-Match', `"${version}"`);
  const answer = await ask(path, { method, headers: h, body: body && JSON.stringify(body) });
  return answer.json().catch(() => { throw new Refused(0, { reason: 'offline', detail: 'The answer broke off.' }); });
}

// stage is the path of a stage, or of the bus for "".
export const pathOf = (stage, part = '') => 'v1/' + (stage ? 'stages/' + encodeURIComponent(stage) : 'bus') + (part && '/' + part);

const silence = 5000; // statistics come each second: then the connection is dead
export const maxAge = 5000; // of figures that are called live

// follow reads events until it is aborted, and connects again when the stream
// ends. on gets (name, data), and "begin" with the start of the program ahead of each stream;
// link gets true when it is up, with the time of the figures if they are not of now, else why it is not.
// It does not ask for what it has missed: another start of the program may answer.
// A hidden tab asks for the statistics instead, which its title needs: a browser has six
// connections to a server for all its tabs, and with a stream on each no write would be sent.
export async function follow(on, link, signal) {
  let wait = 250;
  while (!signal.aborted) {
    const cut = new AbortController();
    const stop = () => cut.abort();
    signal.addEventListener('abort', stop, { once: true });
    let timer = setTimeout(stop, silence);
    try {
      if (document.hidden) {
        on('stats', await get('v1/stages', cut.signal));
        wait = 1000;
        link(true);
      } else {
        await stream(on, cut.signal, (made) => {
          clearTimeout(timer);
          timer = setTimeout(stop, silence);
          wait = 250;
          if (!made) return;
          link(true, made);
          // The buffers of a slow line hold minutes of figures. A new stream begins with the present.
          if (Date.now() - made > maxAge) throw new Refused(0, { reason: 'slow', detail: 'The line is too slow.' });
        });
      }
    } catch (e) {
      if (signal.aborted) return;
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
async function stream(on, signal, alive) {
  const asked = Date.now();
  let made = 0;
  let offset = null; // between the two clocks, which need not agree
  const answer = await ask('v1/events', { headers: headers(), signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  on('begin', answer.headers.get('Seda-Start'));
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
