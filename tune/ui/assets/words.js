// The words of the API in those of the people who run the program.

// refusals: why a publish was refused; ours are no fault of the publisher, and load
// are those of them that capacity can mend.
export const refusals = {
  full: { text: 'the queue is full', ours: true, load: true },
  newest: { text: 'the queue is full and drops the newest', ours: true, load: true },
  shed: { text: 'the shedder lets in only what can be handled in time', ours: true, load: true },
  shed_deadline: { text: 'its deadline would be missed', ours: true, load: true },
  shed_rate: { text: 'above the rate limit', ours: true },
  no_credit: { text: 'the producer has no credit', ours: true, load: true },
  store: { text: 'the journal could not take it', ours: true },
  paused: { text: 'admission is paused', ours: true },
  not_started: { text: 'the bus was not started', ours: true },
  closed: { text: 'the bus shuts down', ours: true },
  expired: { text: 'its deadline had passed already' },
  canceled: { text: 'the publisher gave up' },
  duplicate: { text: 'it was published before' },
  invalid: { text: 'it is malformed' },
  no_stage: { text: 'no stage has that name' },
  type: { text: 'the stage does not take that type' },
};

// ends: why accepted work ended without completion.
export const ends = {
  evicted: 'the oldest made room in a full queue',
  pushed_out: 'a higher class took its place',
  discarded: 'the handler discarded it',
  doomed: 'it could not meet its deadline any more',
  expired: 'its deadline passed while it waited',
  canceled: 'it was cancelled',
  lag: 'the subscriber lagged behind',
  attempts: 'every attempt failed',
  retry_time: 'the time for retries was over',
  retry_budget: 'too many retries for an overloaded stage',
  handler: 'the handler gave it up',
  no_handler: 'the stage has no handler',
  hop_timeout: 'the next stage had no room in time',
  shutdown: 'the bus ended first',
  shed: 'the shedder refused it on its way, or its retry',
  shed_deadline: 'the shedder refused it on its way, since its deadline would be missed',
  shed_rate: 'it was above a rate limit on its way',
  invalid: 'a subscriber sent its copy on, which cannot hop',
  no_stage: 'the next stage does not exist',
  type: 'a stage on its way does not take that type',
};

export const why = (reason) => refusals[reason]?.text ?? reason.replaceAll('_', ' ');

// whyEnded is why for work that was accepted: some reasons mean something else then.
export const whyEnded = (reason) => ends[reason] ?? why(reason);

// settings: a name for people, what it does, and the least that makes sense if it
// is not 0. Those without an entry are shown by their own name.
export const settings = {
  stages: {
    concurrency: ['Handlers at once', 'Raising it starts waiting work at once; lowering it interrupts nothing.', 1],
    capacity: ['Queue capacity', 'How many may wait. Lowering it keeps what waits here. Under a backlog, lower it in steps: work from other stages may time out.', 1],
    full: ['When the queue is full', 'block: publishers wait. reject, drop-newest: they are refused. drop-oldest: the oldest goes. credit: they need credit.'],
    batch: ['Batch', 'How many are claimed at a time.'],
    egress_cap: ['Parked for one next stage', 'At most so many, before the stage starts no more that go there.'],
    hop_timeout: ['Wait for room here', 'How long work from another stage may wait before it becomes a dead letter.'],
    handler_timeout: ['Handler timeout', 'Cancels the context of a handler.'],
    max_waiters: ['Waiting publishers', 'At most so many while the queue is full.'],
    max_outstanding: ['Outstanding deliveries', 'At most so many with pull consumers.'],
    pull_lease: ['Lease of a delivery', 'How long a pull consumer may hold one.'],
    retry_max_attempts: ['Attempts', 'The first one included.', 1],
    retry_kind: ['Backoff', 'How the waits between attempts grow.'],
    retry_base: ['First wait', 'Before the second attempt.'],
    retry_cap: ['Longest wait', 'Between two attempts.'],
    retry_factor: ['Growth of the wait', 'From one attempt to the next.'],
    retry_max_elapsed: ['Time for retries', 'Since the first attempt.'],
    retry_jitter: ['Spread of the waits', 'So that what failed together does not come back together.'],
    retry_budget: ['Retry budget', 'Retries for each delivery while overloaded.'],
  },
  shedder: {
    mode: ['Shedder', 'on: refuses what would wait too long. observe: counts what it would refuse. off: lets everything in.'],
    max_target: ['Longest wait it allows', ''],
    min_target: ['Shortest wait it aims at', ''],
    target_factor: ['Wait it aims at', 'In mean service times.'],
    budget: ['Time that work may spend here', 'Waiting and in a handler.'],
    floor_in_flight: ['Always let in', 'While fewer than this are under way.'],
    floor_rate: ['Always let in, by rate', ''],
    max_share: ['Most that it may refuse', 'As a share of the requests, 0 to 1.'],
  },
  credit: {
    window: ['Window', 'Credits that are out at a time.'],
    exclusive: ['Credits of one producer', ''],
    lease: ['Lease of a credit', ''],
    hop_reserve: ['Kept for other stages', ''],
  },
  bus: {
    shedding: ['Shedding, all stages', 'off: every shedder lets everything in, whatever its own mode.'],
    max_handlers: ['Handlers at once, all stages', ''],
    shards: ['Shards', '-1 is one for each processor. Only if the program was started with shards.'],
    letters_max_count: ['Dead letters kept', 'The oldest go first.'],
    letters_max_bytes: ['Size of dead letters', 'In bytes. The oldest go first.'],
    letters_max_age: ['Age of dead letters', ''],
  },
};

// what an action of the history did.
export const actions = {
  set: 'changed', refused: 'was refused a change of', expired: 'reached its time limit on', pause: 'paused admission', suspend: 'suspended', resume: 'resumed',
  redrive: 'redrove dead letters', purge: 'purged dead letters', cancel: 'cancelled',
};
