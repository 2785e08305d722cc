/** What each operation of jobs, locks and tuple spaces does inside a transaction. */
import { Deferred, Effect, FileSystem, Layer, Schema } from "effect"
import { Coordination, DJobs, Lock, Partitions, Store, Tenants } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreTupleSpace, TupleSpace, Worker, Workers } from "@weft/tuplespace"
import { type Row, rowsOf, subject } from "./rows.ts"

const value = Schema.Int
const mails = DJobs.make("mails", { value, checkpoint: value })
const jobs = subject(
  mails,
  (h) => h.add(1, { id: "a" }),
  (h) => Effect.all([h.counts, h.controls])
)
const group = subject(
  mails.group("g"),
  () => mails.add(1, { group: "g" }),
  (h) => h.controls
)
const added = { open: mails.add(1, { id: "a" }), fill: () => mails.cancel("a") }
const run = {
  open: Effect.gen(function* () {
    const started = yield* Deferred.make<DJobs.Run<unknown, any, number>>()
    yield* mails.add(1, { id: "a" })
    yield* Effect.forkScoped(mails.process((_, run) => Effect.andThen(Deferred.succeed(started, run), Effect.never)))
    return yield* Deferred.await(started)
  }),
  read: () => mails.counts
}

class Parts extends Partitions.Service<Parts>()("parts", { count: 1, backend: () => MemoryBackend.layer() }) {}
class Orgs extends Tenants.Service<Orgs>()("tenants", { directory: Store, backend: MemoryBackend.byName() }) {}

const plain = <H>(handle: H) => ({ open: Effect.succeed(handle) })
const latch = subject(
  Coordination.latch("latch", { count: 1 }),
  (h) => h.countDown(),
  (h) => h.count
)
const held = { open: Lock.request({ write: ["/a"], read: ["/b"] }).scoped }

const tuple = Schema.Tuple([value])
const all = [TupleSpace.any] as const
const [tuples, target] = [StoreTupleSpace.make("tuples", { tuple }), StoreTupleSpace.make("target", { tuple })]
const space = subject(
  tuples,
  (h) => h.out([1]),
  (h) => Effect.all([h.readAll(all), target.readAll(all)])
)
const leased = { open: Effect.andThen(tuples.out([1]), tuples.takeLeased(all)) }
const worker = Worker.make("worker", { input: value, run: () => Effect.void })
const supervision = { workers: [worker], failed: () => [0] as const }
const workers = { open: Workers.make(tuples, supervision) }

export const coordinationRows: ReadonlyArray<Row> = [
  ...rowsOf("DJobs", jobs, {
    joins: {
      add: (h) => h.add(7, { id: "b" }),
      submit: (h) => h.submit(7, { id: "a" }),
      addMany: (h) => h.addMany([{ value: 7, id: "b" }]),
      repeat: (h) => h.repeat("daily", "1 day", 7),
      schedules: (h) => h.schedules(),
      get: (h) => h.get("a"),
      list: (h) => h.list("waiting"),
      failures: (h) => h.failures("a"),
      oldestAgeMillis: (h) => Effect.asVoid(h.oldestAgeMillis),
      childrenOf: (h) => h.childrenOf(h.ref("a")),
      counts: (h) => h.counts,
      cancel: (h) => h.cancel("a"),
      remove: (h) => h.remove("a"),
      retry: (h) => h.retry("a"),
      change: (h) => h.change("a", { priority: 1 }),
      reportMetrics: (h) => DJobs.reportMetrics(h)
    },
    isRefused: {
      declareSchedules: (h) => h.declareSchedules([], { name: "all" }),
      worker: (h) => h.worker(Effect.succeed),
      batchWorker: (h) => h.batchWorker(() => Effect.succeed([]), { size: 2 }),
      process: (h) => h.process(Effect.succeed),
      events: (h) => h.events()
    }
  }),
  ...rowsOf("DJobs", added, {
    waits: {
      awaitResult: (h) => Effect.catchTag(mails.awaitResult(h), "NoJobResult", ({ state }) => Effect.succeed(state))
    }
  }),
  ...rowsOf("BulkActions", jobs, {
    joins: {
      retryAll: (h) => h.retryAll("dead"),
      cancelAll: (h) => h.cancelAll("waiting"),
      removeAll: (h) => h.removeAll("waiting")
    }
  }),
  ...rowsOf("QueueControls", jobs, {
    joins: {
      pause: (h) => h.pause,
      resume: (h) => h.resume,
      hold: (h) => h.hold("1 hour"),
      setLimits: (h) => h.setLimits({ rateLimit: { max: 1, per: "1 second" } }),
      controls: (h) => h.controls
    }
  }),
  ...rowsOf("JobGroup", group, {
    joins: {
      pause: (h) => h.pause,
      resume: (h) => h.resume,
      hold: (h) => h.hold("1 hour"),
      setLimits: (h) => h.setLimits({ rateLimit: { max: 1, per: "1 second" } }),
      controls: (h) => h.controls,
      counts: (h) => h.counts
    }
  }),
  ...rowsOf("Run", run, {
    joins: {
      complete: (h) => h.complete(),
      postpone: (h) => h.postpone("1 hour"),
      progress: (h) => h.progress(1),
      checkpoint: (h) => h.checkpoint,
      saveCheckpoint: (h) => h.saveCheckpoint(1),
      check: (h) => h.check
    }
  }),
  ...rowsOf(
    "PartitionsClass",
    { open: Layer.build(Parts.layer) },
    {
      isRefused: {
        worker: (h) => Effect.provide(Parts.worker(mails, Effect.succeed), h),
        copyFrom: () => Parts.copyFrom(MemoryBackend.layer(), {}),
        backup: () => Effect.provide(Parts.backup("backup"), FileSystem.layerNoop({})),
        restore: () => Effect.provide(Parts.restore("backup"), FileSystem.layerNoop({}))
      }
    }
  ),
  ...rowsOf("Tenants", plain(Orgs), {
    isRefused: { create: (h) => h.create("a"), adopt: (h) => h.adopt("a"), remove: (h) => h.remove("a") }
  }),
  ...rowsOf("AnyLock", plain(Coordination.semaphore("semaphore", { permits: 2 }).take()), {
    isRefused: {
      withLock: (h) => h.withLock(Effect.void),
      withLockIfFree: (h) => h.withLockIfFree(Effect.void),
      scoped: (h) => h.scoped
    }
  }),
  ...rowsOf("Lock", plain(Lock.write("/a")), {
    joins: { names: () => Lock.names() },
    isRefused: { scoped: (h) => h.scoped }
  }),
  ...rowsOf("Hold", held, { isRefused: { guard: (h) => h.guard(Effect.void) } }),
  ...rowsOf("Held", held, {
    isRefused: { upgrade: (h) => h.upgrade({ write: ["/a", "/b"] }), downgrade: (h) => h.downgrade({ read: ["/a"] }) }
  }),
  ...rowsOf("Tree", plain(Lock.make("tree")), { joins: { status: (h) => h.status } }),
  ...rowsOf("Coordination", plain(Coordination), { joins: { requests: (h) => h.requests } }),
  ...rowsOf("Semaphore", plain(Coordination.semaphore("semaphore", { permits: 2 })), {
    joins: { available: (h) => h.available }
  }),
  ...rowsOf("ModeLock", plain(Coordination.modes("modes", { shared: () => true })), {
    joins: { status: (h) => h.status }
  }),
  ...rowsOf("Latch", latch, {
    joins: { countDown: (h) => h.countDown(), count: (h) => h.count, reset: (h) => h.reset },
    waits: { await: (h) => h.await }
  }),
  ...rowsOf("Barrier", plain(Coordination.barrier("barrier", { parties: 2 })), {
    joins: { waiting: (h) => h.waiting },
    isRefused: { await: (h) => h.await }
  }),
  ...rowsOf("Election", plain(Coordination.election("election")), {
    joins: { leader: (h) => h.leader },
    isRefused: { lead: (h) => h.lead(Effect.succeed), terms: (h) => h.terms }
  }),
  ...rowsOf("TupleSpace", space, {
    joins: {
      out: (h) => h.out([7]),
      takeIfPresent: (h) => h.takeIfPresent(all),
      readIfPresent: (h) => h.readIfPresent(all),
      takeAll: (h) => h.takeAll(all),
      readAll: (h) => h.readAll(all),
      count: (h) => h.count(all),
      collect: (h) => h.collect(all, target),
      copyCollect: (h) => h.copyCollect(all, target),
      interests: (h) => h.interests,
      deadLetters: (h) => h.deadLetters(),
      retryDelayed: (h) => h.retryDelayed(),
      retryDeadLetters: (h) => h.retryDeadLetters(),
      removeDeadLetters: (h) => h.removeDeadLetters()
    },
    waits: { take: (h) => h.take(all), read: (h) => h.read(all) },
    isRefused: {
      worker: (h) => h.worker(all, Effect.succeed),
      process: (h) => h.process(all, Effect.succeed),
      takeLeased: (h) => h.takeLeased(all),
      notify: (h) => h.notify(all)
    }
  }),
  ...rowsOf("Leased", leased, { joins: { done: (h) => h.done } }),
  ...rowsOf("Workers", workers, {
    isRefused: {
      start: (h) => h.start(worker, 1),
      make: () => Workers.make(tuples, supervision),
      makeIn: () => Workers.makeIn({ run: () => Effect.never }, tuples, supervision)
    }
  })
]
