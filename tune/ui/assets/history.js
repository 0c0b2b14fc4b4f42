// Who changed what, when and why.

import { html, useState } from './vendor/preact.js';
import { ago, at, value } from './format.js';
import { undo } from './knobs.js';
import { canWrite, model } from './model.js';
import { linkTo } from './parts.js';
import { actions, settings as words } from './words.js';

// parse tells what an entry is about: "stages/parse/shedder" is stage parse, part
// shedder, and "stages/parse/inflight/17" envelope 17 in it.
function parse(resource) {
  const [kind, name = '', part = '', id = ''] = resource.split('/');
  if (kind !== 'stages') return { kind, name: '', part: '', what: kind === 'letters' ? name : '' };
  return { kind, name, part: id ? '' : part, what: id && `${id} in ` };
}

export function Entry({ entry: e, children }) {
  const on = parse(e.resource);
  const known = words[on.part || on.kind] ?? {};
  const whole = on.kind === 'bus' && ['set', 'refused', 'expired'].includes(e.action);
  return html`<li><div>
    <p><time datetime=${e.at} title=${e.at}>${at(e.at)}</time> <span class="quiet">${ago(e.at)}</span></p>
    <p><b>${e.actor}</b> ${actions[e.action] ?? e.action} ${whole ? 'the bus' : on.what}${on.name && html`<a href=${linkTo(on.name)}>${on.name}</a>`}${on.part && `, ${on.part}`}</p>
    ${(e.changes ?? []).map((c) => html`<p class="change" key=${c.setting}>${known[c.setting]?.[0] ?? c.setting} <s>${value(c.from)}</s> → <b>${value(c.to)}</b></p>`)}
    ${e.detail && html`<p class="change">${e.detail}</p>`}
    <p class="reason">${e.reason}</p>
  </div>${children}</li>`;
}

function back(e) {
  const { name, part } = parse(e.resource);
  undo(name, part, e.changes);
}

export function Changes() {
  const [text, setText] = useState('');
  const wanted = text.trim().toLowerCase();
  const list = model.changes.filter((e) => !wanted || JSON.stringify(e).toLowerCase().includes(wanted));
  return html`<section class="page" aria-labelledby="changes">
    <div class="head"><h2 id="changes">Changes</h2>
      <input type="search" aria-label="Find in changes" placeholder="Name, stage, setting, reason" value=${text} onInput=${(e) => setText(e.target.value)} /></div>
    ${!list.length && html`<p class="quiet">${wanted ? 'No change has that.' : 'Nothing was changed since the program started.'}</p>`}
    <ol class="entries long">${list.slice(0, 300).map((e) => html`<${Entry} key=${e.seq} entry=${e}>
      ${canWrite() && e.changes?.length > 0 && html`<button onClick=${() => back(e)}>Undo…</button>`}<//>`)}</ol>
  </section>`;
}
