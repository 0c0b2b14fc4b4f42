// Is it healthy, and if not, what is wrong where? The worst comes first.

import { because, count, perSecond, plural, seconds, share, time } from './format.js';
import { refusals, why, whyEnded } from './words.js';

const rank = { bad: 2, warn: 1, ok: 0 };

// judge returns the level of a stage and what is to be said of it. held are the
// seconds for which its handlers hold up shards, by shard.
export function judge(s, r, point, held = []) {
  const notes = [];
  const note = (level, text, weight = 0) => notes.push({ level, text, weight, stage: s.name });
  const refused = r.refused.filter((x) => refusals[x.why]?.ours);
  const theirs = r.refused.filter((x) => !refusals[x.why]?.ours);
  const sum = refused.reduce((n, x) => n + x.rate, 0);
  const forLoad = refused.filter((x) => refusals[x.why].load).reduce((n, x) => n + x.rate, 0); // only that has a bottleneck
  if (s.suspended) {
    const h = s.holds?.[0];
    note('bad', (h ? `Suspended by ${h.by}${because(h)}.` : 'Suspended.') + ` ${plural(s.depth, 'envelope')} ${s.depth === 1 ? 'waits' : 'wait'}.`, 1e9);
  }
  if (sum > 0) {
    note('bad', `Refuses ${perSecond(sum)}, ${share(sum / (sum + r.in))} of what comes: ${refused.map((x) => why(x.why)).join('; ')}.`, sum);
  }
  const failing = r.letters + r.droppedSum;
  const grave = failing / (failing + r.out) >= 0.01 ? 'bad' : 'warn';
  if (r.dropped.length) note(grave, `Drops ${perSecond(r.droppedSum)} that it had accepted: ${r.dropped.map((x) => whyEnded(x.why)).join('; ')}.`, r.droppedSum);
  if (r.letters > 0) note(grave, `${perSecond(r.letters)} become dead letters.`, r.letters);
  if (held.length) {
    const secs = Math.max(...held.map((h) => h.secs));
    note(secs >= long ? 'bad' : 'warn', held.length === 1
      ? `A handler has held up shard ${held[0].shard} for ${time(secs)}. All that has its keys there waits, in every stage.`
      : `Handlers have held up ${held.length} shards, one for ${time(secs)}. All that has its keys there waits, in every stage.`, 1e7);
  }
  if (hangs(s)) note('bad', `${plural(s.stuck, 'handler')} cancelled or over the time limit, and not back.`, 1e6);
  const still = standsStill(s, r);
  if (still) note('warn', `Nothing is started, and work has waited for ${time(s.oldest_waiting)}.${whoHolds(s)}`, 1e5);
  const straggles = Boolean(s.straggler) && !hangs(s) && !still && !held.length; // else it has been said
  if (straggles) note('warn', straggler(s), 1e4);
  // Hops and publishers wait for a moment in a healthy bus, too: one look does not tell.
  if (s.waiters && !r.newWaiters) note('warn', `${plural(s.waiters, 'publisher')} ${s.waiters === 1 ? 'waits' : 'wait'} for ${s.full === 'credit' ? 'credits, or for room in a later stage' : 'room'}.`, s.waiters);
  if (!sum && s.depth >= 0.8 * s.capacity && s.capacity > 1) note('warn', `The queue is ${share(Math.min(1, s.depth / s.capacity))} full.`, 1);
  if (s.waits_for === 'max_handlers' && notes.length) note('warn', 'The limit of the bus on handlers holds it back.', 2);
  if (s.waits_for === 'credits' && notes.length) note('warn', `Its credits let no more than ${plural(s.in_flight, 'call')} run at once.`, 2);
  if (s.waits_for === 'delays' && notes.length) note('warn', delays(s), 2);
  if (s.waits_for === 'dependency') note('warn', 'Its handlers are held up by something that they use, such as a database.', 2);
  if (s.parked && !r.newlyParked) note('warn', `${plural(s.parked, 'envelope')} done here. The next stage is full, or its shedder or credits let no more in.`, 1);
  if (theirs.length) note('warn', toldNo(theirs), 0);
  notes.sort((a, b) => rank[b.level] - rank[a.level] || b.weight - a.weight);
  return { level: notes[0]?.level ?? 'ok', notes, still, straggles, ...loadOf(s, busyOf(s, point)), refuses: forLoad, weight: notes[0]?.weight ?? 0 };
}

// hangs leaves out calls that are over their limit and yet short, and of the usual age: in an overload each
// may begin just before its deadline.
const hangs = (s) => s.stuck > 0 && !(s.service.count && seconds(s.oldest_in_flight) < Math.min(10, 2 * seconds(s.service.p99)));

// delays says what a stage waits for that is not due.
function delays(s) {
  const later = s.postponed ?? 0, retries = s.delayed - later;
  if (s.in_order && retries) return 'It is in order, and all its work waits for a retry.';
  const [n, what] = retries > later ? [retries, 'a retry'] : [later, 'a later time'];
  return `${plural(n, 'envelope')} ${n === 1 ? 'waits' : 'wait'} for ${what}.`;
}

const toldNo = (refused) => `Publishers are told no, ${perSecond(refused.reduce((n, x) => n + x.rate, 0))}: ${refused.map((x) => why(x.why)).join('; ')}.`;

// untroubled is what can be said while no stage is in trouble. A publish to a name that no
// stage has is refused by the bus alone, and a queue with room is no trouble yet.
export function untroubled({ now, rates }) {
  if (now.bus.journal_hangs_since) return 'Publishers and finished work wait for the journal.';
  if (now.bus.callback_hangs_since) return 'Results wait for a completion callback.';
  const { refused, unrecorded } = rates.get('');
  if (unrecorded > 0) return 'The stages work, but what they do is not all recorded.';
  const n = now.stages.reduce((sum, s) => sum + s.depth, 0);
  if (!refused.length && !n && !now.stages.some((s) => s.waiters)) return 'Nothing is refused, nothing fails, nobody waits.';
  const oldest = Math.max(0, ...now.stages.map((s) => seconds(s.oldest_waiting)));
  const waiting = n ? ` ${plural(n, 'envelope')} ${n === 1 ? 'waits' : 'wait'}${oldest >= 1 ? `, one for ${time(oldest)}` : ''}.` : '';
  const first = now.stages.find((s) => s.depth && inFirstCall(s) && seconds(s.oldest_in_flight) >= 1); // it may be slow, or hang
  const unknown = first ? ` The first call of ${first.name} has run for ${time(first.oldest_in_flight)}.` : '';
  return (refused.length ? toldNo(refused) : 'Nothing is refused and nothing fails.') + waiting + unknown;
}

const patience = 300; // seconds for a first call, as in the alert SedaStageStandsStill

// standsStill says that work waits and none was started for ten seconds, or three calls if these take longer.
// How long they take nobody knows before one has ended. For a topic its full subscriber speaks.
function standsStill(s, r) {
  if (s.suspended || s.waits_for === 'subscribers') return false;
  const call = seconds(s.oldest_in_flight) || Infinity; // work may have waited long before it, as in a suspension
  const stood = Math.min(r.quiet, seconds(s.oldest_waiting), call);
  if (inFirstCall(s)) return stood >= 10 && call >= patience;
  return stood >= Math.max(10, 3 * seconds(s.service.mean));
}

const inFirstCall = (s) => !s.service.count && seconds(s.oldest_in_flight) > 0;

function straggler(s) {
  const what = s.pull ? `A consumer has held a delivery for ${time(s.oldest_in_flight)}` : `A call has run for ${time(s.oldest_in_flight)}`;
  const behind = s.behind_keys ? ` ${plural(s.behind_keys, 'envelope')} ${s.behind_keys === 1 ? 'waits' : 'wait'} for a key that is taken.` : '';
  return `${what}; most take up to ${time(s.service.p99)}.${behind}`;
}

function whoHolds(s) {
  if (s.parked) return '';
  if (s.waits_for === 'keys' && !s.in_flight && s.delayed) return ' It waits behind retries of its keys.';
  if (s.pull) return s.in_flight ? ` Its consumers hold ${count(s.in_flight)} and do not come back.` : ' No consumer asks for it.';
  return s.in_flight ? ` ${plural(s.in_flight, 'call')} ${s.in_flight === 1 ? 'has' : 'have'} not come back.` : '';
}

// busyOf is the share of the time for which those who do the work are busy. How many
// consumers there are nobody knows: they have no time left if work waits for them, and not for its keys.
function busyOf(s, point) {
  if (!point) return 0;
  const fewer = point.concurrency < s.concurrency ? point.concurrency / s.concurrency : 1; // the point is from before a raise
  return s.pull ? Number(s.waits_for !== 'keys' && s.depth > s.delayed + s.parked && seconds(point.wait_p99) > seconds(point.service)) : point.utilisation * fewer;
}

// loadOf is how busy those are that limit a stage, and who they are. On shards that may be one handler
// while the others have time: that of a shard, or with more handlers than shards that of a key.
function loadOf(s, busy) {
  if (s.pull) return { busy, workers: 'its consumers do not keep up' };
  const all = { busy, workers: `${plural(s.concurrency, 'handler')}, busy ${share(busy)} of the time` };
  if (!s.heat || busy >= tight || s.delivered < enough) return all;
  const { shards, shard, shard_share: ofShard, key_share: ofKey } = s.heat;
  const one = (part) => Math.min(1, busy * s.concurrency * part);
  if (s.concurrency <= shards) return { busy: one(ofShard), workers: `shard ${shard} has ${share(ofShard)} of its work, and the handler there is busy ${share(one(ofShard))} of the time` };
  return uneven(s, shards) ? { busy: one(ofKey), workers: `one key causes ${share(ofKey)} of its work, and keeps a handler busy ${share(one(ofKey))} of the time` } : all;
}

const enough = 1000; // calls, for shares of shards and keys to mean something

// bottleneck finds what holds a refusing stage up when its own handlers have time:
// the busiest stage that gets its work, or else one in which work is stopped.
function bottleneck(s, graph, stages) {
  const seen = new Set([s.name]);
  for (const from of seen) for (const e of graph.edges) if (e.from === from && e.kind !== 'letter') seen.add(e.to);
  let worst = null;
  for (const x of stages) if (seen.has(x.s.name) && x.health.busy > (worst?.health.busy ?? tight)) worst = x;
  if (['next_stage', 'subscribers'].includes(s.waits_for)) worst ??= stages.find((x) => seen.has(x.s.name) && x.s.depth && stopped(x.s));
  return worst?.s.name ?? '';
}

const stopped = (s) => ['resume', 'delays'].includes(s.waits_for);

const long = 2; // seconds for which a shard may stand still before that is the first thing to say

// uneven says whether one shard does half as much again as its even part of a stage's
// work, or more. A stage with one handler has one shard by design, and a pull stage few.
export function uneven(s, shards) {
  const homes = s.pull ? 1 : Math.min(shards ?? 0, s.concurrency);
  return homes > 1 && s.delivered >= enough && s.heat?.shard_share >= 1.5 / homes ? 1 / homes : 0;
}

const tight = 0.85; // handlers that are busy for that share of the time have none to spare

// overall judges the bus from its stages. A stage that others refuse work for
// has in `serves` how much more would come if they did not.
export function overall(model) {
  const { now, rates, latest } = model;
  const held = (now.bus.stalled ?? []).map((h) => ({ ...h, secs: (Date.parse(now.at) - Date.parse(h.since)) / 1000 }));
  const stages = now.stages.map((s) => ({
    s, r: rates.get(s.name), health: judge(s, rates.get(s.name), latest[s.name], held.filter((h) => h.stage === s.name)),
  }));
  for (const x of stages) {
    if (!(x.health.refuses > 0) || ['credits', 'delays'].includes(x.s.waits_for)) continue; // its notes say why
    if (x.health.busy < tight) x.cause = bottleneck(x.s, model.graph, stages);
    else x.health.notes.splice(1, 0, { level: 'warn', text: `It is the bottleneck: ${x.health.workers}.`, weight: 0 });
    const at = x.cause && stages.find((y) => y.s.name === x.cause);
    if (!at) continue;
    at.serves = Math.max(at.serves ?? 1, 1 + x.health.refuses / Math.max(x.r.in, 0.1));
    if (at.health.level === 'ok') at.health.level = 'warn';
    at.health.weight = Math.max(at.health.weight, x.health.refuses); // it is what has to be mended, and only the first are shown
    if (at.health.busy < tight || at.health.notes.some((n) => n.bottleneck)) continue; // of one that is stopped its notes say why
    at.health.notes.splice(at.health.level === 'bad' ? 1 : 0, 0, { bottleneck: true, level: 'warn', text: `The bottleneck: ${at.health.workers}.`, weight: 0 });
  }
  const troubled = stages.filter((x) => x.health.level !== 'ok')
    .sort((a, b) => rank[b.health.level] - rank[a.health.level] || b.health.weight - a.health.weight);
  return { stages, troubled, ...headline(now.bus, rates.get(''), troubled, held.filter((h) => h.secs >= long)) };
}

function headline(bus, r, troubled, held) {
  if (bus.phase && bus.phase !== 'running') return { level: 'bad', title: bus.phase === 'new' ? 'Not started' : bus.phase === 'draining' ? 'Shutting down' : 'Closed' };
  if (!r.known) return { level: '', title: 'One moment' };
  if (bus.journal_hangs_since) return { level: 'bad', title: 'The journal hangs' };
  if (bus.holds?.length) return { level: 'bad', title: 'Admission is paused' };
  if (bus.callbacks_behind) return { level: 'bad', title: 'A callback holds up all handlers' };
  if (held.length) {
    const [{ stage, shard }] = held, n = held.filter((h) => h.stage === stage).length;
    return { level: 'bad', title: `${stage} holds up ${n > 1 ? n + ' shards' : 'shard ' + shard}` };
  }
  const refused = r.refused.filter((x) => refusals[x.why]?.ours).reduce((n, x) => n + x.rate, 0);
  const bad = troubled.filter((x) => x.health.level === 'bad');
  if (refused > 0) return { level: 'bad', title: `Refuses ${share(refused / (refused + r.in))} of the load` };
  const off = bad.filter((x) => x.s.suspended);
  if (off.length) return { level: 'bad', title: off.length === 1 ? `${off[0].s.name} is suspended` : `${count(off.length)} stages are suspended` };
  const hung = bad.find((x) => hangs(x.s));
  if (hung) return { level: 'bad', title: `Handlers of ${hung.s.name} hang` };
  const still = troubled.find((x) => x.health.still && !x.s.parked); // else it waits for a later one
  if (still) return { level: bad.length ? 'bad' : 'warn', title: `${still.s.name} stands still` };
  if (r.unrecorded > 0) return { level: 'bad', title: 'The journal fails' };
  if (bus.callback_hangs_since) return { level: 'bad', title: 'A callback hangs' };
  const failing = r.letters + r.droppedSum;
  if (failing > 0) return { level: bad.length ? 'bad' : 'warn', title: `${share(failing / (failing + r.out))} of the work fails` };
  const slow = troubled.find((x) => x.health.straggles);
  if (slow) return { level: 'warn', title: `Work in ${slow.s.name} may hang` };
  if (r.refusedSum > 0) return { level: 'warn', title: 'Publishers are told no' };
  if (troubled.length) return { level: 'warn', title: 'Busy, refuses nothing' };
  return { level: 'ok', title: 'Healthy' };
}
