// The frame of the page: sign-in, the line on top, and which view is shown.

import { html, render, useEffect, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { get, setToken } from './api.js';
import { Dialog, ask, lift, say } from './dialog.js';
import { at, because, time } from './format.js';
import { overall } from './health.js';
import { Changes } from './history.js';
import { Letters } from './letters.js';
import { canWrite, close, listen, model, open } from './model.js';
import { Overview } from './overview.js';

// route reads the part of the address behind "#": #/stages/NAME, #/letters, #/changes.
function route() {
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split('?');
  const [view, ...rest] = path.split('/');
  let name = rest.join('/');
  try { name = decodeURIComponent(name); } catch { /* as it is */ }
  return { view: view || 'overview', name, query: new URLSearchParams(query) };
}

function SignIn() {
  const [busy, setBusy] = useState(false);
  const [failed, setFailed] = useState(model.revoked ? 'The server does not take your token any more.' : '');
  const field = useRef();
  useEffect(() => field.current?.focus(), []);
  const submit = async (e) => {
    e.preventDefault();
    setBusy(true);
    const token = field.current.value.trim();
    try {
      if (/[^ -~]/.test(token)) throw new Error('This has a character that is not plain ASCII, perhaps an invisible one that was copied with it.');
      setToken(token);
      await open();
    } catch (problem) {
      setToken('');
      setFailed(problem.status === 401 ? 'The server does not know this token.' : problem.message);
      setBusy(false);
      field.current?.select();
    }
  };
  const { problem } = model;
  if (problem?.status === 403 && problem.reason === 'forbidden') { // the site is refused, whatever the token
    return html`<main class="sign-in"><div><h1>seda</h1><p class="note bad" role="alert">${problem.message}</p></div></main>`;
  }
  const odd = problem && problem.status !== 401;
  return html`<main class="sign-in">
    <form onSubmit=${submit}>
      <h1>seda</h1>
      ${odd && html`<p class="note bad" role="alert">${problem.message}</p>`}
      <label for="token">Token</label>
      <input id="token" ref=${field} type="password" autocomplete="off" spellcheck="false" required aria-describedby="token-help" aria-invalid=${failed ? 'true' : undefined} />
      <p id="token-help" class="quiet">It stays in the memory of this page, until you reload or sign out.</p>
      ${failed && html`<p class="note bad" role="alert">${failed}</p>`}
      <button class="main" disabled=${busy}>${busy ? 'Signing in' : 'Sign in'}</button>
    </form>
  </main>`;
}

function Link() {
  const { link, now } = model;
  if (link.up) return html`<span class="link ok"><i class="dot" aria-hidden="true"></i>live <span class="wide">${now && at(now.at)}</span></span>`;
  return html`<span class="link bad"><i class="dot" aria-hidden="true"></i>${now ? 'not live' : 'connecting'}</span>`;
}

// Stale says since when the figures are old.
function Stale() {
  const { link, now } = model;
  const [, tick] = useState(0);
  useEffect(() => {
    if (link.up) return undefined;
    const t = setInterval(() => tick((n) => n + 1), 1000);
    return () => clearInterval(t);
  }, [link.up]);
  if (link.up || !now || !link.why) return null;
  const age = Math.max(0, Math.round((Date.now() - link.since) / 1000));
  return html`<p class="banner bad"><span><b role="alert">${link.why.reason === 'slow' ? 'The figures come late.' : 'The connection is lost.'}</b>${' '}
    All figures are those of ${at(link.since)}, ${time(age)} ago. ${link.why.message} Trying again.</span></p>`;
}

const pause = (bus) => ask({
  title: 'Pause admission', verb: 'Pause', danger: true, method: 'POST', path: 'v1/bus/pause', length: 'for',
  text: `Every publish to ${bus.name || 'the bus'} from outside is refused until it is resumed. What was accepted goes on.`,
  done: 'Admission is paused.',
});

function Holds({ bus }) {
  return (bus.holds ?? []).map((h) => html`<p class="banner bad" key=${h.by}>
    <span><b>Admission is paused</b> by ${h.by} since ${at(h.since)}${because(h)}${h.until && `, until ${at(h.until)}`}</span>
    ${canWrite() && html`<button onClick=${() => lift(h, 'Resume admission', 'v1/bus', 'The hold is lifted.')}>Resume</button>`}
  </p>`);
}

function Bar({ view }) {
  const { me, now } = model;
  const letters = now?.bus.letters ?? 0;
  const tab = (name, to, text) => html`<a href=${to} aria-current=${view === name ? 'page' : undefined}>${text}</a>`;
  return html`<header>
    <a class="skip" href="#main" onClick=${(e) => { e.preventDefault(); document.getElementById('main').focus(); }}>Skip to the content</a>
    <h1><img src="icon.svg" alt="" width="20" height="20" /> ${me.bus || 'seda'}</h1>
    <nav aria-label="Views">
      ${tab('overview', '#/', 'Overview')}
      ${tab('letters', '#/letters', html`Dead letters ${letters > 0 && html`<b class="badge">${letters}</b>`}`)}
      ${tab('changes', '#/changes', 'Changes')}
    </nav>
    <${Link} />
    <span class="who">${me.name && html`<span class="wide">${me.name}</span>`}${!canWrite() && html` <span class="tag">read only</span>`}</span>
    ${canWrite() && now && !now.bus.holds?.length && html`<button onClick=${() => pause(now.bus)}>Pause admission</button>`}
    ${me.name && html`<button class="plain" onClick=${() => { setToken(''); close(); }}>Sign out</button>`}
  </header>`;
}

// useOtherStart says when all that is shown has become that of another start of the program.
// A hidden tab says it again when it is looked at.
function useOtherStart() {
  const last = useRef(null);
  useEffect(() => {
    const other = last.current && model.start && last.current !== model.start;
    if (other) say('This page now shows another replica, or the program has started anew.');
    if (!other || !document.hidden) last.current = model.start;
  }, [model.start, document.hidden]);
}

function App() {
  const [here, go] = useState(route);
  const [, draw] = useState(0);
  useLayoutEffect(() => {
    listen(() => draw((n) => n + 1));
    const moved = () => go(route());
    addEventListener('hashchange', moved);
    return () => removeEventListener('hashchange', moved);
  }, []);
  useEffect(() => { document.title = titleOf(); });
  useOtherStart();
  if (model.phase === 'boot') return null;
  if (model.phase === 'locked') return html`<${SignIn} />`;
  const view = ['stages', 'bus'].includes(here.view) ? 'overview' : here.view;
  return html`
    <${Bar} view=${view} />
    <${Stale} />
    ${model.now && html`<${Holds} bus=${model.now.bus} />`}
    <main id="main" tabindex="-1" class=${model.link.up ? '' : 'old'}>
      ${!model.now ? html`<p class="quiet center">${model.link.why ? model.link.why.message + ' Trying again.' : 'Waiting for the first figures.'}</p>`
    : view === 'letters' ? html`<${Letters} key=${String(here.query)} query=${here.query} />`
      : view === 'changes' ? html`<${Changes} />`
        : html`<${Overview} picked=${here.view === 'bus' ? null : here.view === 'stages' ? here.name : ''} />`}
    </main>
    <${Dialog} />`;
}

function titleOf() {
  if (model.phase !== 'open' || !model.now) return 'seda';
  const name = model.me.bus || 'seda';
  return model.link.up ? `${overall(model).title} - ${name}` : `Not live - ${name}`;
}

render(html`<${App} />`, document.getElementById('app'));

try {
  // Asking first keeps a refusal out of the browser's log, and the page silent.
  if ((await get('ui/access.json')).locked) close();
  else await open();
} catch (problem) {
  close(problem);
}
