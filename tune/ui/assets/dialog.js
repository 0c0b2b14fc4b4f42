// Every write goes through one dialog: it shows what will be sent, asks for the
// reason, and explains a refusal with the next step.

import { html, useEffect, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { newKey, send, setToken } from './api.js';
import { at, because, goDuration, seconds, time, value } from './format.js';
import { close, model, stillSignedIn, tell } from './model.js';

let open = null; // the write that is asked about
let said = null; // what the last one did
let author = ''; // who writes; asked once where the server does not know

// ask shows the dialog. Its fields:
//   title, text, more, verb, danger  what it says
//   method, path, body         what is sent, with actor and reason
//   changes, version           settings: [{name, from, to, warning}], and the version they were read at
//   length                     "for": a hold may end by itself; "hold": settings may be held
//   back                       a hold goes back to the program's value, unless the person says otherwise
//   fresh                      reads the settings anew and returns {body, changes, version}
//   ids                        it names letters or envelopes by numbers, which each start of the program counts anew
//   speed                      offers to do it slowly
//   done, after                text or function of the answer; called with it, the version that it replaced, and what was sent
//   undo                       function of the answer: what "Undo" does, if anything
export function ask(spec) {
  open = { ...spec, key: newKey(), start: model.start, from: around(document.activeElement) };
  tell({});
}

const around = (element) => (element ? [element, ...around(element.parentElement)] : []);

// refocus gives the focus back to where it was. A button may go with its write: then to the nearest that is left around it.
function refocus(from = []) {
  const to = from.find((e) => e.isConnected);
  if (!to || to === document.body) return;
  if (to.tabIndex < 0) to.tabIndex = -1;
  to.focus({ preventScroll: true });
}

// lift ends a hold of the bus or a stage, whoever made it. done is said if it was the last.
export const lift = (h, title, path, done) => ask({
  title, verb: 'Resume', method: 'POST', path: path + '/resume', body: { holder: h.by },
  done: (left) => (left.length ? `The hold of ${h.by} is lifted; others stay.` : done),
  text: `${h.by} has held it since ${at(h.since)}${because(h)}.`,
});

export function say(text, undo, from) {
  said = { text, undo, from, at: Date.now() };
  setTimeout(() => { if (said && Date.now() - said.at >= 9900) unsay(); }, 10000);
  tell({});
}

function unsay() {
  if (document.activeElement?.closest('.said')) refocus(said.from);
  said = null;
  tell({});
}

function shut() {
  const from = open?.from;
  open = null;
  tell({});
  setTimeout(() => refocus(from)); // after the dialog has gone
}

export function Dialog() {
  useLayoutEffect(() => () => { open = null; said = null; }, []); // they are not for whoever signs in next
  return html`
    ${open && html`<${Form} key=${open.key} spec=${open} />`}
    <div class="said" role="status">${said && html`<p>${said.text}${said.undo && html` <button onClick=${() => { const { undo } = said; unsay(); undo(); }}>Undo</button>`}</p>`}</div>`;
}

const lengths = { '': 'until somebody changes it', '5m': '5 minutes', '15m': '15 minutes', '30m': '30 minutes', '2h': '2 hours', '12h': '12 hours' };

const inDoubt = 'No answer came, so the change may be in force or not.';

// atTheDoor has words for a refusal that says nothing of an earlier attempt.
function atTheDoor({ reason, detail }) {
  if (reason === 'elsewhere') return 'The last attempt has reached another replica, or the program has started anew.';
  return reason === 'too_many' ? `Asked again, the program says: ${detail}.` : '';
}

// barred says why a write cannot be sent now, if so: it might meet something else than what was chosen.
function barred({ ids, start }) {
  if (start !== model.start) return 'The program has started anew, or another replica is shown now. What was chosen here may be something else there. Close this and look again.';
  if (!ids || model.link.up) return '';
  return model.link.why?.reason === 'slow' ? 'This cannot be sent while the figures come late. If the line stays slow, use sedactl.' : 'This can be sent when the connection is back.';
}

function Form({ spec: first }) {
  const [spec, setSpec] = useState(first);
  const [name, setName] = useState(model.me?.name || author);
  const [reason, setReason] = useState('');
  const [length, setLength] = useState('');
  const [back, setBack] = useState(Boolean(first.back));
  const [speed, setSpeed] = useState('');
  const [busy, setBusy] = useState(false);
  const [problem, setProblem] = useState(null);
  const box = useRef();
  useLayoutEffect(() => { box.current.showModal(); }, []);

  const unsure = problem?.reason === 'offline'; // then the same is sent once more
  const stillOpen = () => open?.key === first.key; // it may be closed while it waits for the answer
  const submit = async ({ hold: held = length, ...more } = {}) => {
    setBusy(true);
    setProblem(null);
    const sent = { ...spec, ...more };
    const signedIn = stillSignedIn();
    setSpec(sent);
    author = name.trim();
    setLength(held); // if this is refused, the next attempt sends what is shown
    const body = { ...sent.body, actor: author, reason: reason.trim() };
    if (speed) body.per_second = Number(speed);
    if (sent.length === 'for' && held) body.for = held;
    if (sent.length === 'hold' && held) Object.assign(body, { hold: held, on_expiry: back ? 'revert' : 'keep' });
    try {
      const signed = sent.method === 'DELETE' ? '?' + new URLSearchParams({ actor: body.actor, reason: body.reason }) : '';
      const answer = await send(sent.method, sent.path + signed, sent.method === 'DELETE' ? null : body, { key: sent.key, version: sent.version, start: sent.start });
      if (!signedIn()) return;
      if (stillOpen()) shut();
      say(typeof sent.done === 'function' ? sent.done(answer) : sent.done, sent.undo?.(answer), first.from);
      sent.after?.(answer, sent.version, body);
    } catch (e) {
      if (!signedIn()) return;
      setBusy(false);
      if (e.status === 401) {
        setToken('');
        shut();
        close(e);
        return;
      }
      const since = unsure && atTheDoor(e);
      if (!stillOpen()) {
        say(`${sent.title}: ${since || e.reason === 'offline' ? inDoubt : e.message}`);
        return;
      }
      if (since) {
        setProblem({ reason: 'offline', since });
        return;
      }
      if (e.reason === 'stale' && sent.fresh) {
        const now = await sent.fresh().catch(() => null);
        if (now) setSpec({ ...sent, ...now, key: newKey() });
      }
      setProblem(e);
    }
  };
  const again = (more) => submit({ key: newKey(), ...more });
  const bar = barred(spec);

  return html`<dialog ref=${box} aria-labelledby="ask-title" onCancel=${(e) => { e.preventDefault(); shut(); }}>
    <form onSubmit=${(e) => { e.preventDefault(); again(unsure ? { key: spec.key } : {}); }}>
      <h2 id="ask-title">${spec.title}</h2>
      ${spec.text && html`<p>${spec.text}</p>`}
      ${spec.more && html`<p>${spec.more}</p>`}
      ${spec.changes && html`<${ChangeList} changes=${spec.changes} />`}
      ${bar && html`<p class="note bad" role="alert">${bar}</p>`}
      ${problem && html`<${Refusal} problem=${problem} spec=${spec} busy=${busy} again=${again} />`}
      <label for="ask-reason">Reason <span class="quiet">for the history</span></label>
      <input id="ask-reason" autofocus required maxlength="400" autocomplete="off" readonly=${unsure} value=${reason} onInput=${(e) => setReason(e.target.value)} />
      ${!model.me?.name && html`<label for="ask-name">Your name</label>
        <input id="ask-name" required maxlength="100" autocomplete="name" readonly=${unsure} value=${name} onInput=${(e) => setName(e.target.value)} />`}
      ${spec.speed && html`<label for="ask-speed">How fast</label>
        <select id="ask-speed" disabled=${unsure} value=${speed} onChange=${(e) => setSpeed(e.target.value)}>
          <option value="">at once</option>${['1', '10', '100', '1000'].map((v) => html`<option value=${v}>${v} a second</option>`)}
        </select>`}
      ${spec.length && html`<label for="ask-length">How long</label>
        <select id="ask-length" disabled=${unsure} value=${length} onChange=${(e) => setLength(e.target.value)}>
          ${Object.entries(lengths).map(([v, text]) => html`<option value=${v}>${v === '' && spec.length === 'for' ? 'until it is resumed' : text}</option>`)}
        </select>`}
      ${spec.length === 'hold' && length && html`<p class="quiet">Nobody else changes it in that time, controllers neither.</p>
        <label class="check"><input type="checkbox" disabled=${unsure} checked=${back} onChange=${(e) => setBack(e.target.checked)} /> Then back to the program's own value</label>`}
      <div class="buttons">
        <button type="button" onClick=${shut}>Cancel</button>
        <button class=${spec.danger ? 'main danger' : 'main'} disabled=${busy || Boolean(bar)}>${busy ? 'Sending' : unsure ? 'Try again' : spec.verb}</button>
      </div>
    </form>
  </dialog>`;
}

export function ChangeList({ changes }) {
  return html`<ul class="changes">${changes.map((c) => html`<li key=${c.name}>
    <span>${c.label ?? c.name}</span> <s>${value(c.from)}</s> <span aria-label="becomes">→</span> <b>${value(c.to)}</b>
    ${c.warning && html`<p class="bad">${c.warning}</p>`}
  </li>`)}</ul>`;
}

// Refusal explains why nothing was changed, and offers what can be done.
function Refusal({ problem, spec, busy, again }) {
  const { reason, owner, detail } = problem;
  const wait = useCountdown(reason === 'too_soon' || reason === 'too_many' ? seconds(problem.retry_wait ?? '1s') : 0);
  let text = detail, step = null;
  if (reason === 'stale') {
    text = 'Nothing was changed: somebody changed these settings while you looked at them. Above are the values of now, with your change.';
  } else if (reason === 'owned' && owner?.kind === 'lease') {
    text = `Nothing was changed: the controller ${owner.actor} steers this for another ${time(owner.left)} and renews that. A change by a person has to hold it off for a while.`;
    step = html`<button type="button" disabled=${busy} onClick=${() => again({ hold: '30m' })}>Take it over for 30 minutes</button>`;
  } else if (reason === 'owned' && owner) {
    text = `Nothing was changed: ${owner.actor} holds this for another ${time(owner.left)}. Ask them, or wait.`;
  } else if (reason === 'offline') {
    text = `${inDoubt} ${problem.since ? problem.since + ' ' : ''}${barred(spec) ? '' : 'Trying again is safe: it is done once.'}`;
  } else if (reason === 'elsewhere' && !barred(spec)) {
    text = `${detail} Try again. If this address leads to several replicas, open the page at the address of one.`;
  } else if (wait > 0) {
    text = `${detail}. Again possible in ${goDuration(Math.ceil(wait))}.`;
  } else if (reason === 'too_soon' || reason === 'too_many') {
    text = 'Now it is possible.';
  }
  const faults = problem.faults?.length ? problem.faults : null;
  return html`<div class="note bad" role="alert">
    <p>${text}</p>
    ${faults && html`<ul>${faults.map((f) => html`<li><b>${f.field.replace(/^settings\./, '')}</b> ${f.value} ${f.bound}</li>`)}</ul>`}
    ${step}
  </div>`;
}

function useCountdown(from) {
  const [end] = useState(Date.now() + from * 1000);
  const [, tick] = useState(0);
  useEffect(() => {
    if (!from) return undefined;
    const t = setInterval(() => tick((n) => n + 1), 500);
    return () => clearInterval(t);
  }, [from]);
  return from ? Math.max(0, (end - Date.now()) / 1000) : 0;
}
