// The picture of how work flows from stage to stage. The table below it says the
// same, and more, to those who do not see it or use the keyboard.

import { html, useLayoutEffect, useMemo, useRef, useState } from './vendor/preact.js';
import { count, knownRate, perSecond, plural } from './format.js';
import { isTopic, model } from './model.js';
import { linkTo } from './parts.js';

const box = { wide: 124, narrow: 96, h: 74, gapX: 28, gapY: 12, left: 50, right: 12, rows: 8 };
const pitch = box.h + box.gapY;
const smallest = 0.88; // scale at which it is still read; beyond that it scrolls

// layers puts each stage behind those that it gets work from. Ways back do not count.
function layers(names, edges) {
  const next = new Map(names.map((n) => [n, []]));
  for (const e of edges) if (next.has(e.from) && next.has(e.to) && e.from !== e.to) next.get(e.from).push(e.to);
  const state = new Map(), order = [];
  const visit = (start) => {
    const stack = [[start, 0]];
    state.set(start, 1);
    while (stack.length) {
      const top = stack.at(-1);
      const to = next.get(top[0])[top[1]++];
      if (to === undefined) {
        state.set(top[0], 2);
        order.push(top[0]);
        stack.pop();
      } else if (!state.has(to)) {
        state.set(to, 1);
        stack.push([to, 0]);
      } else if (state.get(to) === 1) {
        next.get(top[0]).splice(--top[1], 1); // a way back
      }
    }
  };
  const fed = new Set([...next.values()].flat());
  for (const n of names) if (!fed.has(n) && !state.has(n)) visit(n);
  for (const n of names) if (!state.has(n)) visit(n);
  const depth = new Map(names.map((n) => [n, 0]));
  for (const n of order.reverse()) for (const to of next.get(n)) depth.set(to, Math.max(depth.get(to), depth.get(n) + 1));
  const out = [];
  for (const n of names) (out[depth.get(n)] ??= []).push(n);
  return { columns: out, next };
}

// layout gives every stage a place, with few crossings, in so many pixels if that
// can be.
function layout(names, edges, room) {
  const { columns, next } = layers(names, edges);
  const before = new Map(names.map((n) => [n, []]));
  for (const [from, tos] of next) for (const to of tos) before.get(to).push(from);
  const row = new Map();
  const number = (c) => c.forEach((n, i) => row.set(n, i - (c.length - 1) / 2));
  columns.forEach(number);
  const mean = (n, near) => (near.length ? near.reduce((a, m) => a + row.get(m), 0) / near.length : row.get(n));
  for (let i = 0; i < 6; i++) {
    const near = i % 2 ? next : before;
    for (const c of i % 2 ? [...columns].reverse() : columns) {
      const want = new Map(c.map((n) => [n, mean(n, near.get(n))]));
      c.sort((a, b) => want.get(a) - want.get(b));
      number(c);
    }
  }
  const split = columns.flatMap((c) => Array.from({ length: Math.ceil(c.length / box.rows) }, (_, i) => c.slice(i * box.rows, (i + 1) * box.rows)));
  const tall = Math.max(1, ...split.map((c) => c.length));
  const at = new Map();
  // An arrow from outside needs room in every column: else it would begin in the stage before, and seem to come from there.
  const entries = new Set(edges.filter((e) => e.from === '').map((e) => e.to));
  const lead = split.map((c, i) => (!i || c.some((n) => entries.has(n)) ? box.left : 0));
  const each = (room / smallest - lead.reduce((a, b) => a + b, 0) - box.right) / split.length;
  const gapX = each < box.narrow + box.gapX ? box.gapX - 10 : box.gapX;
  const w = Math.min(box.wide, Math.max(box.narrow, Math.floor(each - gapX)));
  let x = 0;
  const places = split.map((c, column) => {
    const left = x, top = box.gapY + (tall - c.length) / 2 * pitch;
    const layer = columns.findIndex((all) => all.includes(c[0]));
    c.forEach((n, i) => at.set(n, { w, x: left + lead[column], y: top + i * pitch, column, layer }));
    x += lead[column] + w + gapX;
    return { left, right: x - gapX, top, rows: c.length, layer };
  });
  return { at, columns: places, width: x - gapX + box.right, height: box.gapY + tall * pitch };
}

// lane is the height nearest to y at which a way passes a column: between its stages, or clear of all.
function lane({ top, rows }, y) {
  const above = top - box.gapY / 2, row = (y - above) / pitch;
  return row < 0 || row > rows ? y : above + Math.round(row) * pitch;
}

// way leads from one stage to another, and behind none: it would seem to begin or end there.
function way(a, b, columns) {
  const [from, to] = [a.y + box.h / 2, b.y + box.h / 2];
  let [x, y] = [a.x + a.w, from];
  let d = `M${x} ${y}`;
  const pass = (x1, y1, x2 = x1) => { // bends to x1, and goes straight on to x2
    const bend = (x + x1) / 2;
    d += `C${bend} ${y} ${bend} ${y1} ${x1} ${y1}${x2 === x1 ? '' : 'H' + x2}`;
    [x, y] = [x2, y1];
  };
  if (b.column > a.column) {
    // In a layer of several columns what leaves keeps below its row, and what comes above.
    for (const c of columns.slice(a.column + 1, b.column)) pass(c.left, lane(c, c.layer === a.layer ? from + 1 : to - 1), c.right);
    pass(b.x - 5, to);
    return d;
  }
  const turn = (out, y1) => { d += `c${out} 0 ${out} ${y1 - y} 0 ${y1 - y}`; y = y1; };
  const low = Math.max(a.y, b.y) + box.h + box.gapY / 2; // back, below both
  turn(14, lane(columns[a.column], low));
  for (const c of columns.slice(b.column, a.column + 1).reverse()) pass(c.right, lane(c, low), c === columns[b.column] ? b.x - 5 : c.left);
  turn(-14, to);
  return d;
}

const width = (rate) => (rate > 0 ? Math.min(6, 1.5 + Math.log10(1 + rate)) : 1);

// fromOutside is the rate of publishes to a stage, if it has had any. It is the page's own, like the figures
// around it: the graph looks further back. But what a stage accepts includes the dead letters of others.
function fromOutside({ s, r }, edges) {
  const into = edges.filter((e) => e.to === s.name);
  const edge = into.find((e) => e.from === '');
  if (!edge) return null;
  return into.some((e) => e.kind === 'letter') ? { known: true, accepted: edge.per_second } : r;
}

export function Flow({ stages: all, picked }) {
  const { edges } = model.graph;
  const used = new Set(edges.flatMap((e) => [e.from, e.to]));
  const stages = all.filter((x) => used.has(x.s.name) || x.health.level !== 'ok');
  const names = stages.map((x) => x.s.name);
  const frame = useRef();
  const [room, setRoom] = useState(0);
  const plan = useMemo(() => layout(names, edges, room), [names.join(), edges.map((e) => e.from + '>' + e.to).join(), room]);
  useLayoutEffect(() => {
    const look = new ResizeObserver(() => setRoom(frame.current?.clientWidth ?? 0));
    if (frame.current) look.observe(frame.current);
    return () => look.disconnect();
  }, [!names.length]);
  useLayoutEffect(() => { // what was picked is to be seen
    const at = plan.at.get(picked);
    if (at) frame.current.scrollLeft = (at.x + at.w / 2) * (frame.current.scrollWidth / plan.width) - room / 2;
  }, [picked, plan]);
  if (!names.length) return html`<section aria-labelledby="flow"><h3 id="flow">Flow</h3><p class="quiet">Nothing has moved yet. The ways that work takes are drawn as they are seen.</p></section>`;
  return html`<section aria-labelledby="flow">
    <h3 id="flow">Flow${stages.length < all.length && html` <span class="quiet">without ${plural(all.length - stages.length, 'stage')} that nothing comes to</span>`}</h3>
    <div class="flow" aria-hidden="true" tabindex="-1" ref=${frame}>
      <svg viewBox=${`0 0 ${plan.width} ${plan.height}`} style=${{ maxWidth: plan.width + 'px', minWidth: plan.width * smallest + 'px' }}>
        <defs><marker id="tip" viewBox="0 0 6 6" refX="4" refY="3" markerWidth="7" markerHeight="7" markerUnits="userSpaceOnUse" orient="auto"><path d="M0 0L6 3L0 6z" /></marker></defs>
        ${edges.filter((e) => plan.at.has(e.from) && plan.at.has(e.to)).map((e) => html`<path key=${e.from + '>' + e.to + e.kind} d=${way(plan.at.get(e.from), plan.at.get(e.to), plan.columns)}
          class=${'way ' + e.kind + (e.per_second > 0 ? ' live' : '')} stroke-width=${width(e.per_second)} marker-end="url(#tip)"><title>${e.from} to ${e.to}: ${perSecond(e.per_second)} over the last 10 to 20 seconds</title></path>`)}
        ${stages.map((x) => html`<${Node} key=${x.s.name} x=${x} at=${plan.at.get(x.s.name)} outside=${fromOutside(x, edges)} fed=${edges.some((e) => e.from && e.to === x.s.name)} picked=${picked === x.s.name} />`)}
      </svg>
    </div>
  </section>`;
}

const short = (text, n) => (text.length > n ? text.slice(0, n - 1) + '…' : text);

// fitted narrows a line that would reach out of its box.
const fitted = (text, room, letter = 6.5) => (text.length * letter > room ? { textLength: room, lengthAdjust: 'spacingAndGlyphs' } : {});

function Node({ x: { s, r, health }, at, outside, fed, picked }) {
  if (!at) return null;
  const last = s.suspended ? 'suspended' : r.refusedSum > 0 ? `refuses ${perSecond(r.refusedSum)}` : `${knownRate(r, 'out')} out`;
  const name = short(s.name, Math.floor(at.w / 8));
  const fill = s.capacity > 0 ? Math.min(1, s.depth / s.capacity) : 0;
  const door = at.y + (fed ? 15 : box.h / 2); // on a way from another stage, the rate from outside would seem to be that way's
  return html`<a href=${linkTo(s.name)} tabindex="-1" class=${'node ' + health.level + (picked ? ' picked' : '')}>
    ${outside && html`<g class=${'from' + (outside.accepted > 0 ? ' live' : '')}>
      <path class=${'way' + (outside.accepted > 0 ? ' live' : '')} d=${`M${at.x - 42} ${door}H${at.x - 5}`} stroke-width=${width(outside.accepted)} marker-end="url(#tip)" />
      <text x=${at.x - 47} y=${door - 7}>${knownRate(outside, 'accepted')}</text></g>`}
    <rect x=${at.x} y=${at.y} width=${at.w} height=${box.h} rx="6" />
    <title>${s.name}</title>
    <text class="name" x=${at.x + 10} y=${at.y + 19} ...${fitted(name, at.w - 16, 8)}>${name}</text>
    <rect class="track" x=${at.x + 10} y=${at.y + 26} width=${at.w - 20} height="4" rx="2" />
    ${fill > 0 && html`<rect class=${'fill' + (fill >= 0.8 ? ' high' : '')} x=${at.x + 10} y=${at.y + 26} width=${Math.max(3, fill * (at.w - 20))} height="4" rx="2" />`}
    <text x=${at.x + 10} y=${at.y + 42}>${count(s.depth)} waiting</text>
    <text x=${at.x + 10} y=${at.y + 54}>${count(s.in_flight)} ${isTopic(s.name) ? 'under way' : s.pull ? 'pulled' : `of ${count(s.concurrency)} busy`}</text>
    <text x=${at.x + 10} y=${at.y + 66} class=${r.refusedSum > 0 ? 'no' : ''} ...${fitted(last, at.w - 16)}>${last}</text>
  </a>`;
}
