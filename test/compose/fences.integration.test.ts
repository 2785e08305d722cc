/**
 * No write of a lock's work commits after the lock is lost, by whichever way it reaches the lock's store. Correct
 * programs are not refused.
 */
import { AsyncLocalStorage } from "node:async_hooks"
import { describe, expect, it } from "@effect/vitest"
import {
  Clock,
  Context,
  Deferred,
  Effect,
  Fiber,
  Layer,
  Logger,
  Option,
  Schedule,
  Schema,
  type Scope,
  Tracer
} from "effect"
import { SocketServer } from "effect/socket"
import { Coordination, DCounter, DJobs, Lock, Store, Tenants, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { endSession, Fences } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { prefixes } from "@weft/domain/core/sessions/SessionCells"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { decodePart } from "@weft/domain/core/keys/KeyDecode"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { remote as far } from "../../packages/domain/test/support/FarStore.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"

type Work<A = unknown> = Effect.Effect<A, unknown>
type Snapshot = ReturnType<typeof AsyncLocalStorage.snapshot>
type Service = Backend["Service"]

const paid = DCounter.make("paid")
const api = { paid, locks: Lock.make("default"), coordination: Coordination.make() }
const remote = Collections.remote(api)

/** One way to use a store: a `Store` of its own, or a typed client. */
interface Way {
  readonly add: (amount: number) => Work
  readonly get: Work<number>
  readonly lock: Pick<Lock.AnyLock, "withLock" | "scoped">
  readonly semaphore: (work: Work) => Work
  readonly election: (work: Work) => Work
}

const wayOf = (handles: typeof api | typeof remote, context: Context.Context<never>): Way => {
  // Both kinds of handles have these methods, and differ only in the service that `context` has.
  const { coordination, locks, paid } = handles as typeof api
  const run = Effect.provideContext(context as Context.Context<Store>)
  const lock = locks.write("/bonus")
  return {
    add: (amount) => run(paid.add(amount)),
    get: run(paid.get),
    lock: { withLock: (work) => run(lock.withLock(work)), scoped: run(lock.scoped) } as Way["lock"],
    semaphore: (work) => run(coordination.semaphore("pool", { permits: 1 }).take().withLock(work)),
    election: (work) => run(coordination.election("leader").lead(() => work))
  }
}

const openStore = (backend: Service) => Layer.build(Layer.fresh(Store.layer(Layer.succeed(Backend, backend))))

const ways = {
  "a Store in memory": (backend: Service) => Effect.map(openStore(backend), (store) => wayOf(api, store)),
  "a far Store": (backend: Service) => Effect.map(openStore(far(backend)), (store) => wayOf(api, store)),
  "a client": Effect.fnUntraced(function* (backend: Service) {
    const server = Layer.build(StoreServer.layerWith(api, { port: 0, ...longQueueTime }))
    const served = yield* Effect.provideContext(server, yield* openStore(backend))
    const { address } = Context.get(served, SocketServer.SocketServer)
    return wayOf(remote, yield* Layer.build(Client.layer(api, `weft://${address}`)))
  })
}
type WayName = keyof typeof ways
const wayNames = Object.keys(ways) as ReadonlyArray<WayName>

/** Returns a store, and an effect that ends all its sessions without their holders' knowledge. */
const makeData = Effect.gen(function* () {
  const backend = MemoryBackend.make()
  const admin = Effect.provideContext(yield* openStore(backend))
  const sessions = backend.read({ keys: [], ranges: [{ start: prefixes.exists, end: prefixEnd(prefixes.exists) }] })
  const end = ({ key }: { key: string }) => endSession(Store, decodePart(key, prefixes.exists.length).part as string)
  const lose = Lock.unfenced(admin(Effect.flatMap(sessions, ({ ranges }) => Effect.forEach(ranges[0]!, end))))
  return { backend, lose, total: Lock.unfenced(admin(paid.get)) }
})

const test = (name: string, body: () => Effect.gen.Return<void, unknown, Scope.Scope>) =>
  it.live(name, () => Effect.provide(Effect.gen(body), Logger.layer([])))

const errorOf = (work: Effect.Effect<unknown, unknown, Scope.Scope>) => Effect.map(Effect.exit(work), String)
const inAsyncCode = (work: Work): Work =>
  Effect.tryPromise({ try: async () => Effect.runPromise(await Promise.resolve(work)), catch: String })
/** Runs work in the async context of other code, as a timer does that this code has started. */
const asTimerOf = (code: () => Snapshot, work: Work): Work =>
  Effect.flatten(Effect.promise(() => code()(() => Effect.runPromiseExit(work))))
const refusal = /lock on \/bonus.*was lost.*nothing was written.*Lock.unfenced/

describe.each(wayNames.flatMap((holder) => wayNames.map((writer) => [holder, writer] as const)))(
  "with the lock of %s, and %s beside it",
  (holderName, writerName) => {
    for (const kind of ["lock", "semaphore", "election"] as const)
      test(`a write on the same data commits while the ${kind} is held, and not after its loss`, function* () {
        const { backend, lose, total } = yield* makeData
        const [holder, writer] = [yield* ways[holderName](backend), yield* ways[writerName](backend)]
        // The writer's snapshot is older than the lock.
        yield* writer.add(1)
        // A process that pauses notices the loss only after its next writes. `uninterruptible` has that effect.
        const paused = Effect.uninterruptible(Effect.all([writer.add(1), lose, writer.add(100)]))
        expect(yield* errorOf(kind === "lock" ? holder.lock.withLock(paused) : holder[kind](paused))).toContain(
          "LockLost"
        )
        expect(yield* total).toBe(2)
      })

    test("writes to another store, and to a copy of the lock's, commit while it is held", function* () {
      const { backend } = yield* makeData
      const holder = yield* ways[holderName](backend)
      for (const other of [MemoryBackend.make(), { ...MemoryBackend.make(), location: backend.location }]) {
        const writer = yield* ways[writerName](other)
        const twice = Effect.all([writer.add(1), writer.add(1)])
        yield* holder.lock.withLock(Effect.andThen(twice, inAsyncCode(twice)))
        yield* Effect.scoped(Effect.andThen(holder.lock.scoped, twice))
        expect(yield* writer.get).toBe(6)
      }
    })

    test("a write to another store stops once the loss is known, unless it is unfenced", function* () {
      const { backend, lose } = yield* makeData
      const [holder, writer] = [yield* ways[holderName](backend), yield* ways[writerName](MemoryBackend.make())]
      const finalizer = Effect.all([writer.get, Lock.unfenced(writer.add(1)), writer.add(100)])
      const work = Effect.ensuring(Effect.andThen(lose, holder.add(1)), Effect.ignore(finalizer))
      expect(yield* errorOf(holder.lock.withLock(work))).toContain("LockLost")
      expect(yield* writer.get).toBe(1)
    })

    test("scoped fences the writes outside its guard", function* () {
      const { backend, lose, total } = yield* makeData
      const [holder, writer] = [yield* ways[holderName](backend), yield* ways[writerName](backend)]
      expect(
        yield* errorOf(Effect.scoped(Effect.all([holder.lock.scoped, writer.add(1), lose, writer.add(100)])))
      ).toMatch(refusal)
      expect(yield* total).toBe(1)
    })
  }
)

describe.each(wayNames)("with the lock of %s", (name) => {
  const setUp = Effect.flatMap(makeData, (data) => Effect.map(ways[name](data.backend), (way) => ({ ...data, ...way })))

  const places: Record<string, (write: Work) => Effect.Effect<unknown, unknown, Scope.Scope>> = {
    "its own fiber": (write) => write,
    "an inner scope": Effect.scoped,
    "a race": Effect.timeout("1 minute"),
    "a fiber of its scope": (write) => Effect.flatMap(Effect.forkScoped(write), Fiber.join),
    "async code": inAsyncCode
  }
  for (const [place, run] of Object.entries(places))
    test(`scoped fences a write in ${place}, until the scope closes`, function* () {
      const { add, get, lock, lose, total } = yield* setUp
      yield* Effect.scoped(
        Effect.gen(function* () {
          yield* Effect.all([lock.scoped, run(add(1)), lose, run(get)])
          expect(yield* errorOf(run(add(100)))).toMatch(refusal)
          expect(yield* errorOf(run(add(100)))).toMatch(refusal)
        })
      )
      yield* run(add(1))
      expect(yield* total).toBe(2)
    })

  test("scoped fences the fiber that continues after a race has taken the lock", function* () {
    const { add, lock, lose } = yield* setUp
    expect(yield* errorOf(Effect.all([Effect.timeout(lock.scoped, "1 minute"), lose, add(1)]))).toMatch(refusal)
  })

  test("scoped fences neither an older fiber of its scope, nor the code that has started its fiber", function* () {
    const { add, lock, lose, total } = yield* setUp
    // With the session open, a store in memory grants the lock without a yield.
    yield* lock.withLock(Effect.void)
    const isLost = yield* Deferred.make<void>()
    const older = yield* Effect.forkScoped(Effect.andThen(Deferred.await(isLost), add(1)))
    const holder = Effect.all([lock.scoped, lose, Deferred.succeed(isLost, undefined), Effect.never])
    yield* Effect.forkScoped(holder, { startImmediately: true })
    yield* Effect.all([Fiber.join(older), add(1)])
    expect(yield* total).toBe(2)
  })

  test("a program may write in the scope once guard has reported the loss", function* () {
    const { add, lock, lose, total } = yield* setUp
    const { guard } = yield* lock.scoped
    yield* Effect.catch(guard(Effect.andThen(lose, add(100))), () => add(1))
    expect(yield* total).toBe(1)
  })

  test("a program may take a lost lock again in the same scope", function* () {
    const { add, lock, lose, total } = yield* setUp
    yield* Effect.all([lock.scoped, lose, Effect.flip(add(100)), lock.withLock(add(1)), lock.scoped, add(1)])
    expect(yield* total).toBe(2)
  })

  test("a lock that is taken inside unfenced fences, and the outer one does not", function* () {
    const { add, lock, lose, semaphore, total } = yield* setUp
    yield* Effect.all([lock.scoped, lose, Lock.unfenced(semaphore(add(1)))])
    expect(yield* errorOf(Lock.unfenced(Effect.all([lock.scoped, lose, add(100)])))).toMatch(refusal)
    expect(yield* total).toBe(1)
  })

  test("runPromise is fenced, but not that of a caller beside the lock", function* () {
    const { add, lock, lose, total } = yield* setUp
    const work = Effect.all([inAsyncCode(add(1)), lose, inAsyncCode(add(100))])
    const locked = Effect.runPromiseExit(lock.withLock(Effect.uninterruptible(work)))
    expect(String(yield* Effect.promise(() => locked))).toContain("LockLost")
    yield* inAsyncCode(add(1))
    expect(yield* total).toBe(2)
  })

  /** Interrupts work under a lock after `work` has begun. `late` writes as a timer that the work has started would. */
  const interrupting = Effect.fnUntraced(function* (work: Work, stop: "timeout" | "loss" = "timeout") {
    const { add, lock, lose, semaphore, total } = yield* setUp
    const begun = yield* Deferred.make<void>()
    let inWork!: Snapshot
    const start = Effect.sync(() => (inWork = AsyncLocalStorage.snapshot()))
    const all = Effect.all([start, work, Deferred.succeed(begun, undefined), Effect.never], { concurrency: 4 })
    const locked = lock.withLock(semaphore(all))
    if (stop === "timeout") yield* Effect.raceFirst(locked, Deferred.await(begun))
    else {
      const holder = yield* Effect.forkChild(locked)
      yield* Effect.all([
        Deferred.await(begun),
        lose,
        Effect.exit(asTimerOf(() => inWork, add(0))),
        Fiber.await(holder)
      ])
    }
    // A release over a network is not awaited.
    yield* lock.withLock(Effect.void)
    return { late: asTimerOf(() => inWork, add(1)), total }
  })

  test("async code that outlives the work may write, if that has ended or was interrupted in no promise", function* () {
    const { late, total } = yield* interrupting(Effect.void)
    yield* late
    expect(yield* total).toBe(1)
    const { add, lock, total: other } = yield* setUp
    const inWork = yield* lock.withLock(Effect.sync(() => AsyncLocalStorage.snapshot()))
    yield* asTimerOf(() => inWork, add(1))
    expect(yield* other).toBe(1)
  })

  test("interrupted work is fenced until the last promise that it was awaiting has settled", function* () {
    const [first, second] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const scope = yield* Effect.scope
    // This fiber outlives the work, and its later promise does not count.
    const background = Effect.andThen(
      Effect.promise(() => first.promise),
      Effect.promise(() => new Promise(() => {}))
    )
    const { late, total } = yield* interrupting(
      Effect.andThen(
        Effect.forkIn(background, scope, { startImmediately: true }),
        Effect.tryPromise(() => second.promise)
      )
    )
    for (const settle of [first.resolve, second.reject]) {
      expect(yield* errorOf(late)).toMatch(/was released when that work was interrupted/)
      settle()
      yield* Effect.promise(() => Promise.resolve())
    }
    yield* late
    expect(yield* total).toBe(1)
  })

  test("so is work that provides another tracer, which still gets its spans", function* () {
    const [{ promise, resolve }, names] = [Promise.withResolvers<void>(), new Array<string>()]
    const tracer = Tracer.make({
      span: (options) => {
        names.push(options.name)
        return Tracer.nativeTracer.span(options)
      }
    })
    const work = Effect.promise(() => promise).pipe(Effect.withSpan("call"), Effect.withTracer(tracer))
    const { late, total } = yield* interrupting(work)
    expect(yield* errorOf(late)).toMatch(/was released when that work was interrupted/)
    resolve()
    yield* Effect.promise(() => promise)
    yield* late
    expect([yield* total, names]).toEqual([1, ["call"]])
  })

  test("work that has lost its lock stays fenced, although it awaits no promise", function* () {
    const { late, total } = yield* interrupting(Effect.void, "loss")
    expect(yield* errorOf(late)).toMatch(/nothing was written/)
    expect(yield* total).toBe(0)
  })
})

test("a transaction leaves the context of its caller as it was, with and without a lock", function* () {
  const keepsContext = Effect.gen(function* () {
    const before = yield* Effect.context()
    yield* Tx.transact(paid.add(1))
    expect(yield* Effect.context()).toBe(before)
  })
  yield* Effect.provide(Effect.andThen(keepsContext, Lock.write("/a").withLock(keepsContext)), Store.layerMemory)
})

test("the commit checks the lock of a second Store, too", function* () {
  const { backend, lose, total } = yield* makeData
  const holder = yield* ways["a Store in memory"](backend)
  let beforeCommit: Work = Effect.void
  const slow = far(backend)
  const second = yield* openStore({
    ...slow,
    commit: (requests) => Effect.andThen(Effect.orDie(beforeCommit), slow.commit(requests))
  })
  const write = Effect.provideContext(Tx.transact(paid.add(1)), second)
  yield* write
  beforeCommit = lose
  expect(yield* errorOf(holder.lock.withLock(Effect.uninterruptible(write)))).toContain("LockLost")
  expect(yield* total).toBe(1)
})

for (const lag of [1, 2, 3, 4])
  test(`a replica that lags for ${lag} reads takes a lock neither for lost, nor for that of a copy`, function* () {
    const { backend, lose, total } = yield* makeData
    const holder = yield* ways["a Store in memory"](backend)
    let [staleReads, version] = [0, 0]
    const read: Service["read"] = (request) =>
      Effect.map(backend.read(request), (reply) =>
        staleReads-- > 0
          ? {
              ...reply,
              version,
              cells: reply.cells.map((cell) => (cell && cell.version <= version ? cell : undefined))
            }
          : reply
      )
    const capabilities = { ...backend.capabilities, reads: "local" } as const
    const writer = wayOf(api, yield* openStore({ ...backend, capabilities, read, sync: undefined }))
    yield* writer.add(1)
    version = backend.sync!.version
    const work = Effect.all([Effect.sync(() => (staleReads = lag)), writer.add(1), lose, writer.add(100)])
    expect(yield* errorOf(holder.lock.withLock(Effect.uninterruptible(work)))).toContain("LockLost")
    expect(yield* total).toBe(2)
  })

test("after a pause beyond the lease, a write to another store first asks the lock's store", function* () {
  const { backend, lose } = yield* makeData
  const real = yield* Clock.Clock
  let pausedMillis = 0
  const clock: Clock.Clock = Object.assign(Object.create(real), {
    monotonicTimeNanosUnsafe: () => real.monotonicTimeNanosUnsafe() + BigInt(pausedMillis) * 1_000_000n
  })
  const pause = Effect.sync(() => (pausedMillis += 60_000))
  const [holder, writer] = [yield* ways["a far Store"](backend), yield* ways["a Store in memory"](MemoryBackend.make())]
  const isDoubtful = Effect.map(Fences, (fences) => expect(fences[0]!.mayBeLost()).toBe(true))
  const work = Effect.uninterruptible(Effect.all([pause, isDoubtful, writer.add(1), lose, pause, writer.add(100)]))
  expect(yield* errorOf(Effect.provideService(holder.lock.withLock(work), Clock.Clock, clock))).toContain("LockLost")
  expect(yield* writer.get).toBe(1)
})

test("a worker's handlers are not fenced by the lock under which their jobs were added", function* () {
  const { backend, total } = yield* makeData
  const jobs = DJobs.make("jobs", { value: Schema.Int, keepCompleted: "1 hour" })
  const inStore = Effect.provideContext(yield* openStore(far(backend)))
  const [added, mayRun] = [yield* Deferred.make<string>(), yield* Deferred.make<void>()]
  const handler = (amount: number) =>
    Effect.andThen(amount > 0 ? Deferred.await(mayRun) : Effect.void, paid.add(amount))
  yield* Effect.forkScoped(inStore(jobs.worker(handler)))
  yield* inStore(Effect.flatMap(jobs.add(0), (id) => jobs.awaitResult(id)))
  const producer = Lock.write("/a").withLock(
    Effect.andThen(Deferred.complete(added, Effect.orDie(inStore(jobs.add(1)))), Effect.never)
  )
  const id = yield* Effect.raceFirst(inStore(producer), Deferred.await(added))
  yield* Deferred.succeed(mayRun, undefined)
  yield* inStore(jobs.awaitResult(id))
  expect([yield* total, Option.getOrThrow(yield* inStore(jobs.get(id))).failure]).toEqual([1, undefined])
})

test("a tenant's workers and finalizers are not fenced by the lock under which it was opened or last used", function* () {
  const { backend, total } = yield* makeData
  const shared = yield* ways["a Store in memory"](backend)
  const jobs = DJobs.make("jobs", { value: Schema.Int, keepCompleted: "1 hour", retry: Schedule.recurs(0) })
  const closed = yield* Deferred.make<unknown, unknown>()
  const start = Effect.all([
    Effect.addFinalizer(() => Deferred.into(shared.add(10), closed)),
    Effect.forkScoped(jobs.worker(shared.add))
  ])
  class Orgs extends Tenants.Service<Orgs>()("Orgs", {
    backend: () => MemoryBackend.layer(),
    layer: () => Layer.effectDiscard(start),
    idleTimeToLive: 1
  }) {}
  const inTenant = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provide(self, Orgs.get("acme"))
  const [isOpen, isDone] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
  yield* Effect.gen(function* () {
    const locked = shared.lock.withLock(inTenant(Effect.andThen(Deferred.succeed(isOpen, undefined), Effect.never)))
    const opener = yield* Effect.forkScoped(locked)
    yield* Deferred.await(isOpen)
    const work = Effect.flatMap(Effect.andThen(Fiber.interrupt(opener), jobs.add(1)), (id) => jobs.awaitResult(id))
    // The last caller is interrupted under a lock, too.
    const last = inTenant(Effect.all([Lock.unfenced(work), Deferred.succeed(isDone, undefined), Effect.never]))
    yield* Effect.raceFirst(
      shared.semaphore(Effect.provideContext(last, yield* Effect.context<Orgs>())),
      Deferred.await(isDone)
    )
    yield* Deferred.await(closed)
  }).pipe(Effect.provide(Orgs.layer))
  expect(yield* total).toBe(11)
})
