// Who changed what, when and why.

import { html, useState } from './vendor/preact.js';
import { ago, at, count, plural, value } from './format.js';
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

const labelOf = (on, c) => words[on.part || on.kind]?.[c.setting]?.[0] ?? c.setting;

export function Entry({ entry: e, children }) {
  const on = parse(e.resource);
  const whole = on.kind === 'bus' && ['set', 'refused', 'expired'].includes(e.action);
  return html`<li><div>
    <p><time datetime=${e.at} title=${e.at}>${at(e.at)}</time> <span class="quiet">${ago(e.at)}</span></p>
    <p><b>${e.actor}</b> ${actions[e.action] ?? e.action} ${whole ? 'the bus' : on.what}${on.name && html`<a href=${linkTo(on.name)}>${on.name}</a>`}${on.part && `, ${on.part}`}</p>
    ${(e.changes ?? []).map((c) => html`<p class="change" key=${c.setting}>${labelOf(on, c)} <s>${value(c.from)}</s> → <b>${value(c.to)}</b></p>`)}
    ${e.detail && html`<p class="change">${e.detail}</p>`}
    <p class="reason">${e.reason}</p>
  </div>${children}</li>`;
}

function back(e) {
  const { name, part } = parse(e.resource);
  undo(name, part, e.changes);
}

// wordsOf is what a search looks through: what is shown of an entry, and its names in the API.
function wordsOf(e) {
  const on = parse(e.resource);
  const changes = (e.changes ?? []).flatMap((c) => [c.setting, labelOf(on, c), c.from, c.to]);
  return [e.actor, actions[e.action], on.name, e.action, e.resource, e.identity, at(e.at), e.at, ...changes, e.detail, e.reason].join(' ').toLowerCase();
}

const most = 300; // entries that are shown at a time

export function Changes() {
  const [text, setText] = useState('');
  const wanted = text.trim().toLowerCase();
  const list = model.changes.filter((e) => !wanted || wordsOf(e).includes(wanted));
  const earlier = (model.changes.at(-1)?.seq ?? 1) - 1;
  return html`<section class="page" aria-labelledby="changes">
    <div class="head"><h2 id="changes">Changes</h2>
      <input type="search" aria-label="Find in changes" placeholder="Name, stage, setting, reason" value=${text} onInput=${(e) => setText(e.target.value)} /></div>
    ${model.noChanges ? html`<p class="quiet">${model.noChanges}</p>` : !list.length && html`<p class="quiet">${wanted ? 'No change has that.' : 'Nothing was changed since the program started.'}</p>`}
    <ol class="entries long">${list.slice(0, most).map((e) => html`<${Entry} key=${e.seq} entry=${e}>
      ${canWrite() && e.changes?.length > 0 && html`<button onClick=${() => back(e)}>Undo…</button>`}<//>`)}</ol>
    ${list.length > most && html`<p class="quiet">These are the latest ${most} of ${count(list.length)}. A search finds others.</p>`}
    ${earlier > 0 && !model.noChanges && html`<p class="quiet">Neither shown nor searched: ${plural(earlier, 'earlier change')}.</p>`}
  </section>`;
}
