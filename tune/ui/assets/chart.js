// A chart of the last fifteen minutes, drawn by uPlot.

import { html, useEffect, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { count, seconds, time } from './format.js';

const dark = matchMedia('(prefers-color-scheme: dark)');

// useLook draws anew when the colours change.
function useLook() {
  const [look, set] = useState(dark.matches);
  useEffect(() => {
    const f = () => set(dark.matches);
    f(); // it may have changed since
    dark.addEventListener('change', f);
    return () => dark.removeEventListener('change', f);
  }, []);
  return look;
}

const css = (name) => getComputedStyle(document.documentElement).getPropertyValue('--' + name).trim();

// Chart draws series [{name, of, colour, fill}] of points; unit is "/s", "s" for
// seconds, or "". With beside the figures of now stand beside it, over more
// seconds than a point, and the chart has those under the cursor alone. problem is why the points could not be read.
export function Chart({ label, points, series, unit = '', height = 90, beside, problem }) {
  const look = useLook();
  const box = useRef();
  const plot = useRef();
  const show = (v) => (v == null ? '–' : unit === 's' ? time(v) : count(v) + unit);
  const last = points.at(-1);
  useLayoutEffect(() => {
    const axis = { stroke: css('quiet'), grid: { stroke: css('line'), width: 1 }, ticks: { show: false }, font: '11px system-ui, sans-serif' };
    const p = new window.uPlot({
      width: box.current.clientWidth || 300, height, legend: { show: false }, cursor: { y: false, sync: { key: 'seda' }, drag: { x: false, y: false } },
      scales: { y: { range: (u, lo, hi) => [0, Math.max(hi * 1.1, unit === 's' ? 1e-3 : 1)] } },
      axes: [
        { ...axis, size: 22, gap: 4, space: 70, incrs: [60, 120, 300], values: '{HH}:{mm}', grid: { show: false } },
        { ...axis, size: 52, gap: 4, space: 24, values: (u, all) => all.map((v) => (unit === 's' ? time(v) : count(v))) },
      ],
      series: [{}, ...series.map((s) => ({ label: s.name, stroke: css(s.colour), fill: s.fill ? css(s.colour) + '33' : undefined, width: 1.5, points: { show: hasOnePoint, size: 5, fill: css(s.colour) } }))],
      hooks: { setCursor: [(u) => mark(u.cursor.idx)] },
    }, data(points, series, unit), box.current);
    const read = box.current.parentElement.querySelectorAll('[data-value]');
    const mark = (i) => read.forEach((el, n) => { el.textContent = beside && i == null ? '' : show(p.data[n + 1][i ?? p.data[0].length - 1]); });
    plot.current = { p, mark };
    const watch = new ResizeObserver(() => { const w = box.current?.clientWidth; if (w && w !== p.width) p.setSize({ width: w, height }); });
    watch.observe(box.current);
    return () => { watch.disconnect(); p.destroy(); };
  }, [look]);
  useLayoutEffect(() => {
    const { p, mark } = plot.current;
    p.setData(data(points, series, unit));
    mark(p.cursor.idx);
  }, [last?.at, points.length]);
  return html`<figure class="chart">
    <figcaption>${series.map((s) => html`<span key=${s.name}><i class=${'key ' + s.colour} aria-hidden="true"></i>${s.name} <b data-value></b></span>`)}</figcaption>
    <div ref=${box} role="img" aria-label=${label + ', ' + (last ? 'now ' + series.map((s) => s.name + ' ' + show(number(last[s.of], unit))).join(', ') : 'no figures yet')}></div>
    ${!points.length && html`<p class="quiet center">${!problem ? 'The first figures come within 5 seconds.' : problem.reason === 'elsewhere' ? 'Only another replica has answered.' : 'The figures could not be read.'}</p>`}
  </figure>`;
}

const number = (v, unit) => (unit === 's' ? seconds(v) : v);

// hasOnePoint says that series i makes no line yet.
const hasOnePoint = (plot, i) => plot.data[i].filter((v) => v != null).length === 1;

const spans = [120, 300, 900]; // seconds

// data spans fifteen minutes, or less of a young program, in steps so that the
// scale of time stands still.
function data(points, series, unit) {
  const end = points.length ? Date.parse(points.at(-1).at) / 1000 : Date.now() / 1000;
  const x = points.map((p) => Date.parse(p.at) / 1000);
  const known = x.length ? end - x[0] : 0;
  const span = spans.find((s) => known <= s) ?? known;
  const lead = known >= span - 10 ? [] : [end - span];
  const gap = lead.map(() => null);
  return [[...lead, ...x], ...series.map((s) => [...gap, ...points.map((p) => number(p[s.of], unit))])];
}
