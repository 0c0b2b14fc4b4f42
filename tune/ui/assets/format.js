// Figures as people read them, and Go's durations.

const unit = { h: 3600, m: 60, s: 1, ms: 1e-3, 'µs': 1e-6, 'μs': 1e-6, us: 1e-6, ns: 1e-9 };

// seconds reads a Go duration such as "1m30s"; NaN if it is none.
export function seconds(text) {
  const s = String(text).trim();
  if (s === '0') return 0;
  if (!/^[+-]?((\d+\.?\d*|\.\d+)(h|ms|m|s|µs|μs|us|ns))+$/.test(s)) return NaN;
  let sum = 0;
  for (const [, n, u] of s.matchAll(/(\d+\.?\d*|\.\d+)(h|ms|m|s|µs|μs|us|ns)/g)) sum += Number(n) * unit[u];
  return s[0] === '-' ? -sum : sum;
}

// goDuration writes seconds as Go reads them, with three digits that count.
export function goDuration(s) {
  if (s === 0) return '0s';
  const round = (x) => String(Number(x.toPrecision(3)));
  if (s >= 60) {
    const whole = Math.round(s);
    const [h, m, r] = [Math.floor(whole / 3600), Math.floor(whole / 60) % 60, whole % 60];
    return (h ? h + 'h' : '') + (m ? m + 'm' : '') + (r ? r + 's' : '');
  }
  if (s >= 1) return round(s) + 's';
  if (s >= 1e-3) return round(s * 1e3) + 'ms';
  return round(s * 1e6) + 'µs';
}

// time shows seconds, or a Go duration, in a form that is short.
export function time(v) {
  const s = typeof v === 'number' ? v : seconds(v);
  if (!(s > 0)) return '0 s';
  if (s < 1e-6) return Math.round(s * 1e9) + ' ns';
  if (s < 1e-3) return Number((s * 1e6).toPrecision(s < 1e-4 ? 2 : 3)) + ' µs';
  if (s < 1) return Number((s * 1e3).toPrecision(s < 0.1 ? 2 : 3)) + ' ms';
  if (s < 60) return Number(s.toPrecision(s < 10 ? 2 : 3)) + ' s';
  if (s < 3600) return Math.floor(s / 60) + ' min' + (s < 600 && s % 60 >= 1 ? ' ' + Math.floor(s % 60) + ' s' : '');
  if (s < 48 * 3600) return Math.floor(s / 3600) + ' h ' + Math.floor(s / 60) % 60 + ' min';
  return Math.floor(s / 86400) + ' days';
}

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });

// count shows a number with three or four digits that count.
export function count(n) {
  if (!Number.isFinite(n)) return '?';
  if (n >= 1e10) return Number((n / 1e9).toPrecision(3)) + ' G';
  if (n >= 1e7) return Number((n / 1e6).toPrecision(3)) + ' M';
  if (n >= 1e5) return Number((n / 1e3).toPrecision(3)) + ' k';
  if (n >= 100 || Number.isInteger(n)) return whole.format(n);
  return String(Number(n.toPrecision(2)));
}

export const perSecond = (n) => (n > 0 && n < 0.1 ? '< 0.1' : count(n)) + '/s';

// knownRate shows one of the rates of a stage or of the bus. They take two readings: "0/s" would say that nothing moves.
export const knownRate = (rates, name) => (rates.known ? perSecond(rates[name]) : '–');

export const share = (x) => (x > 0 && x < 0.01 ? '< 1' : Math.round(x * 100)) + ' %';

const clock = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });
const day = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit' });

// at shows when something was: the time today, else with the day.
export function at(t) {
  const d = new Date(t);
  return d.toDateString() === new Date().toDateString() ? clock.format(d) : day.format(d);
}

export function ago(t, now = Date.now()) {
  const s = (now - new Date(t).getTime()) / 1000;
  return s < 1.5 ? 'now' : time(Math.round(s)) + ' ago';
}

// value shows a setting's value.
export const value = (v) => (typeof v === 'number' ? whole.format(v) === 'NaN' ? '?' : String(v) : String(v));

// because is the reason of a hold as the end of a sentence. The program need not give one.
export const because = (hold) => (hold.why ? ': ' + hold.why : '');

export const plural = (n, one, many = one + 's') => count(n) + ' ' + (n === 1 ? one : many);
