/**
 * Generators of random calls of each operation of job queues and tuple spaces, for the read-your-writes test
 * (`law.simulation.test.ts`).
 */
import { Deferred, Effect, Fiber, Schedule, Schema } from "effect"
import { DJobs, type Store } from "@weft/domain"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import type { Prng } from "../../packages/domain/testing/Prng.ts"
import { type Calls, duration, expiry, several, small, someOf, subject, type ValueSchema } from "./subject.ts"

const value = Schema.Int
const states = ["waiting", "delayed", "blocked", "active", "completed", "dead", "cancelled"] as const

type Run = DJobs.Run<number, Store, number>
/** `run` belongs to a handler that has begun before the transaction. */
type Jobs = DJobs.DJobs<number, number, Store, unknown, number> & { run?: Run }

const id = (r: Prng) => r.pick(["a", "b", "c", "d", "e"])
const group = (r: Prng) => r.pick(["g", "g", "h"])
const rate = (r: Prng) => ({ max: r.between(1, 2), per: duration(r) })

const addOptions = (h: Jobs, r: Prng): DJobs.AddOptions => ({
  ...someOf(r, { priority: r.below(2), group: group(r), delay: duration(r), maxAttempts: 1 }),
  ...someOf(r, { startWithin: duration(r), keepResult: duration(r) }, 0.1),
  ...(r.chance(0.25) && { children: [h.ref(id(r))], onChildFailure: r.pick(["wait", "continue"] as const) }),
  ...(r.chance(0.85) && {
    id: id(r),
    ...r.pick([
      {},
      {},
      { onDuplicate: "replace" },
      { onDuplicate: "debounce", delay: 500 },
      { uniqueFor: 1_500 }
    ] as const)
  })
})

const filter = (r: Prng, among: ReadonlyArray<DJobs.State>) => ({
  state: r.shuffle(among).slice(0, r.between(1, among.length)),
  ...someOf(r, { group: group(r), where: (n: number) => n > 0 }, 0.2)
})

const flowOr = <F>(r: Prng, other: F) => (r.chance(0.25) ? { flow: id(r) } : other)

const changes: Calls<Jobs> = {
  add: (h, r) => h.add(small(r), addOptions(h, r)),
  submit: (h, r) => h.submit(small(r), addOptions(h, r)),
  addMany: (h, r) => h.addMany(several(r).map((n) => ({ value: n, ...addOptions(h, r) }))),
  change: (h, r) => h.change(id(r), someOf(r, { priority: r.below(2), delay: duration(r) }, 0.6)),
  cancel: (h, r) => h.cancel(id(r)),
  remove: (h, r) => h.remove(id(r)),
  retry: (h, r) => h.retry(id(r))
}

const bulkActions: Calls<Jobs> = {
  retryAll: (h, r) => h.retryAll(flowOr(r, filter(r, ["delayed", "completed", "dead", "cancelled"]))),
  cancelAll: (h, r) => h.cancelAll(flowOr(r, filter(r, ["delayed", "blocked", "waiting", "active"]))),
  removeAll: (h, r) => h.removeAll(filter(r, states))
}

const anyJobs = {
  make: (r: Prng, schema: ValueSchema = value): Jobs =>
    DJobs.make("jobs", {
      value: schema,
      result: value,
      checkpoint: value,
      retry: Schedule.spaced(1_500),
      ...someOf(r, { keepCompleted: "1 day", keepCancelled: "1 day" }, 0.8)
    }),
  fills: ["add", "addMany"],
  outside: { complete: (h: Jobs) => h.process(Effect.succeed), fail: (h: Jobs) => h.process(Effect.fail) },
  read: (h: Jobs) =>
    Effect.all([h.counts, h.controls, h.group("g").counts, Effect.forEach(states, (state) => h.list(state))])
}

const jobs = subject<Jobs>({
  ...anyJobs,
  name: "jobs",
  refuses: ["awaitResult"],
  rows: {
    DJobs: {
      ...changes,
      repeat: (h, r) => h.repeat(id(r), r.pick(["1 hour", "1 day"] as const), small(r)),
      schedules: (h) => h.schedules(),
      get: (h, r) => h.get(id(r)),
      list: (h, r) => h.list(r.chance(0.5) ? r.pick(states) : filter(r, states), someOf(r, { limit: 2 })),
      failures: (h, r) => h.failures(id(r)),
      oldestAgeMillis: (h) => h.oldestAgeMillis,
      childrenOf: (h, r) => h.childrenOf(h.ref(id(r))),
      counts: (h) => h.counts,
      reportMetrics: (h) => DJobs.reportMetrics(h),
      awaitResult: (h, r) => h.awaitResult(id(r))
    },
    BulkActions: bulkActions
  }
})

const flows = subject<Jobs>({
  ...anyJobs,
  name: "flows of jobs",
  prepare: Effect.fnUntraced(function* (h, r) {
    const onChildFailure = r.pick(["wait", "continue"] as const)
    yield* Effect.forEach(["c", "d", "e"], (id) => h.add(1, { id }))
    yield* h.add(1, { id: "b", children: [h.ref("d"), h.ref("e")], onChildFailure })
    yield* h.add(1, { id: "a", children: [h.ref("b"), h.ref("c")], onChildFailure })
  }),
  fills: ["cancel", "cancelAll", "retryAll"],
  rows: { DJobs: changes, BulkActions: bulkActions }
})

const controls = subject<Jobs>({
  ...anyJobs,
  name: "the controls of jobs",
  rows: {
    DJobs: { ...changes, oldestAgeMillis: (h) => h.oldestAgeMillis },
    QueueControls: {
      pause: (h) => h.pause,
      resume: (h) => h.resume,
      hold: (h, r) => h.hold(duration(r)),
      setLimits: (h, r) => h.setLimits(someOf(r, { maxActive: 1, rateLimit: r.pick([null, rate(r)]) }, 0.6)),
      controls: (h) => h.controls
    },
    JobGroup: {
      pause: (h, r) => h.group(group(r)).pause,
      resume: (h, r) => h.group(group(r)).resume,
      hold: (h, r) => h.group(group(r)).hold(duration(r)),
      setLimits: (h, r) => h.group(group(r)).setLimits({ rateLimit: r.pick([null, rate(r)]) }),
      controls: (h, r) => h.group(group(r)).controls,
      counts: (h, r) => h.group(group(r)).counts
    }
  }
})

const runs = subject<Jobs>({
  ...anyJobs,
  name: "a running job",
  prepare: Effect.fnUntraced(function* (h, r) {
    const started = yield* Deferred.make<Run>()
    yield* h.add(1, { id: id(r) })
    // The handler outlasts the program, also after a cancel. Otherwise its end would come between two steps.
    const handler = (run: Run) =>
      Effect.uninterruptible(Effect.andThen(Deferred.succeed(started, run), Effect.sleep("20 seconds")))
    const worker = yield* Effect.forkScoped(h.process((n, run) => Effect.as(handler(run), n)))
    h.run = yield* Effect.onInterrupt(Deferred.await(started), () => Fiber.interrupt(worker))
  }),
  refuses: ["awaitResult"],
  rows: {
    DJobs: {
      ...changes,
      get: (h) => h.get(h.run?.id ?? "a"),
      awaitResult: (h) => h.awaitResult(h.run?.id ?? "a")
    },
    BulkActions: bulkActions,
    Run: {
      complete: (h, r) => h.run?.complete(small(r)) ?? Effect.void,
      postpone: (h, r) => h.run?.postpone(duration(r)) ?? Effect.void,
      progress: (h, r) => h.run?.progress(small(r)) ?? Effect.void,
      checkpoint: (h) => h.run?.checkpoint ?? Effect.void,
      saveCheckpoint: (h, r) => h.run?.saveCheckpoint(small(r)) ?? Effect.void,
      check: (h) => h.run?.check ?? Effect.void
    }
  }
})

const tuple = Schema.Tuple([value, value])
const all = [TupleSpace.any, TupleSpace.any] as const
const template = (r: Prng) =>
  [r.chance(0.5) ? TupleSpace.any : r.below(2), r.chance(0.7) ? TupleSpace.any : small(r)] as const

type Tuple = typeof tuple.Type
type Space = TupleSpace.TupleSpace<Tuple, {}, Store>

const tuples = subject<{ readonly space: Space; readonly other: Space; leased?: TupleSpace.Leased<unknown> }>({
  name: "a tuple space",
  make: (r) => ({
    space: StoreTupleSpace.make("space", {
      tuple,
      maxDeliveries: 2,
      redeliverAfter: 0,
      ...someOf(r, { maxTuples: 4 })
    }),
    other: StoreTupleSpace.make("other", { tuple, ...someOf(r, { maxTuples: 4 }) })
  }),
  fills: ["out"],
  outside: { giveBack: (h) => Effect.replicateEffect(Effect.scoped(Effect.asVoid(h.space.takeLeased(all))), 2) },
  prepare: (h) => Effect.map(h.space.takeLeased(all), (leased) => void (h.leased = leased)),
  read: (h) =>
    Effect.all([
      h.space.readAll(all),
      h.space.readAll([0, TupleSpace.any]),
      h.other.readAll(all),
      h.space.deadLetters()
    ]),
  rows: {
    TupleSpace: {
      out: (h, r) => h.space.out([r.below(2), small(r)], expiry(r)),
      take: (h, r) => h.space.take(template(r)),
      read: (h, r) => h.space.read(template(r)),
      takeIfPresent: (h, r) => h.space.takeIfPresent(template(r)),
      readIfPresent: (h, r) => h.space.readIfPresent(template(r)),
      takeAll: (h, r) => h.space.takeAll(template(r)),
      readAll: (h, r) => h.space.readAll(template(r)),
      count: (h, r) => h.space.count(template(r)),
      collect: (h, r) =>
        r.chance(0.5) ? h.space.collect(template(r), h.other) : h.other.collect(template(r), h.space),
      copyCollect: (h, r) => h.space.copyCollect(template(r), h.other),
      interests: (h) => h.space.interests,
      deadLetters: (h) => h.space.deadLetters(),
      retryDelayed: (h) => h.space.retryDelayed(),
      retryDeadLetters: (h, r) => h.space.retryDeadLetters(r.between(1, 2)),
      removeDeadLetters: (h, r) => h.space.removeDeadLetters(r.between(1, 2))
    },
    Leased: { done: (h) => h.leased?.done ?? Effect.void }
  }
})

export const work = [jobs, flows, controls, runs, tuples]
