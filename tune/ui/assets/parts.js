// Small pieces that several views share.

import { html } from './vendor/preact.js';
import { count, share } from './format.js';

export const linkTo = (name) => '#/stages/' + encodeURIComponent(name);

const signs = { ok: '✓', warn: '!', bad: '✕' };

// Mark says the level by form as well as by colour.
export const Mark = ({ level }) => html`<i class=${'mark ' + level} role="img" aria-label=${{ ok: 'well', warn: 'busy', bad: 'trouble' }[level]}>${signs[level]}</i>`;

// Gauge shows a part of a whole as a bar and in figures.
export function Gauge({ part, whole, calm }) {
  const x = whole > 0 ? Math.min(1, part / whole) : 0;
  return html`<span class=${'gauge' + (!calm && x >= 0.8 ? ' high' : '')} title=${share(x)}>
    <i aria-hidden="true"><b style=${{ width: x * 100 + '%' }}></b></i><span>${count(part)}<span class="quiet"> / ${count(whole)}</span></span></span>`;
}
