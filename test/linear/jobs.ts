/** Whole jobs of n calls beside about n holders, waiters or tuples, and the places where they run. */
import { Array, Deferred, Effect, Fiber, Latch, Schema } from "effect"
import { Coordination, Lock, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { Collections } from "@weft/server"
import { LocalTupleSpace, StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { withApi } from "../../packages/server/test/support/simulatedApi.ts"
import { stores } from "./measure.ts"
import { counted, counts, noCounts, type Step } from "./rows.ts"

const definition = {
  tuple: Schema.Tuple([Schema.Literal("task"), Schema.Int]),
  predicates: { isEven: counted((n: number) => n % 2 === 0), isOdd: counted((n: number) => n % 2 === 1) },
  redeliverAfter: 0
}
const api = { tree: Lock.make("tree"), tools: Coordination.make(), space: StoreTupleSpace.make("space", definition) }

type Handles = typeof api
type Job = (handles: Handles, n: number) => Step
type AnyLock = Lock.AnyLock<any>

const times = (n: number, step: (i: number) => Step): Step => Effect.forEach(Array.range(0, n - 1), step)

/** Returns when a fiber of its own holds the lock. The result releases it. */
const hold = Effect.fnUntraced(function* (lock: AnyLock, how: "withLock" | "withLockIfFree" = "withLock") {
  const [granted, end] = [yield* Deferred.make<void, unknown>(), yield* Latch.make()]
  const held: Step = lock[how](Effect.andThen(Deferred.succeed(granted, undefined), end.await))
  const fiber = yield* Effect.forkScoped(Deferred.into(Effect.andThen(held, Effect.fail("not free")), granted))
  yield* Deferred.await(granted)
  return Effect.andThen(end.open, Fiber.await(fiber))
})

const holdAll = (n: number, lock: AnyLock, how?: "withLockIfFree") =>
  Effect.replicateEffect(hold(lock, how), n) as Effect.Effect<Array<Step>, unknown, any>

const oneByOne = (steps: ReadonlyArray<Step>) => Effect.forEach(steps, (step) => Effect.delay(step, 10))

/** Starts the waiters beside n holders, which then leave one by one, the newest first. */
const behindHolders = Effect.fnUntraced(function* (n: number, lock: AnyLock, waiters: ReadonlyArray<Step>) {
  const releases = yield* holdAll(n, lock)
  const fibers = yield* Effect.forEach(waiters, (waiter) => Effect.delay(Effect.forkScoped(waiter), 10))
  yield* oneByOne(releases.toReversed())
  yield* Fiber.joinAll(fibers)
})

const inOneScope = (n: number, step: (i: number) => Step) => Effect.scoped(times(n, step))

const treeJobs: Record<string, Job> = {
  "locks in one scope": ({ tree }, n) => inOneScope(n, (i) => tree.write(["files", i]).scoped),
  "upgrades in one scope": ({ tree }, n) =>
    inOneScope(n, (i) =>
      Effect.flatMap(tree.read(["files", i]).scoped, (held) => held.upgrade({ write: [["files", i]] }))
    ),
  "readers before a writer": ({ tree }, n) => behindHolders(n, tree.read("a"), [tree.write("a").withLock(Effect.void)]),
  "readers before an upgrade": ({ tree }, n) =>
    behindHolders(n, tree.read("a"), [
      Effect.scoped(Effect.flatMap(tree.read("a").scoped, (held) => held.upgrade({ write: ["a"] })))
    ]),
  "waiters that hold another lock": ({ tree }, n) =>
    behindHolders(
      1,
      tree.write("a"),
      Array.makeBy(n, (i) => tree.write(["b", i]).withLock(tree.write("a").withLock(Effect.void)))
    )
}

const permit = ({ tools }: Handles, permits: number) => tools.semaphore("semaphore", { permits }).take()
const room = ({ tools }: Handles) =>
  tools.modes("room", { visit: (holds) => holds.count("clean") === 0, clean: (holds) => holds.total === 0 })

const coordinationJobs: Record<string, Job> = {
  "holders of a semaphore": (h, n) => Effect.flatMap(holdAll(n, permit(h, 10 * n)), oneByOne),
  "simultaneous holders of a semaphore": (h, n) =>
    Effect.replicateEffect(hold(permit(h, n)), n, { concurrency: "unbounded" }),
  "short takes of a semaphore's last permit": (h, n) =>
    Effect.andThen(
      holdAll(n, permit(h, n + 1)),
      times(n, () => permit(h, n + 1).withLock(Effect.void))
    ),
  "waiters of a full semaphore": (h, n) => behindHolders(n, permit(h, n), Array.replicate(hold(permit(h, n)), n)),
  "takes of a semaphore if it is free": (h, n) =>
    Effect.andThen(
      holdAll(n, permit(h, n), "withLockIfFree"),
      times(n, () => permit(h, n).withLockIfFree(Effect.fail("free")))
    ),
  "nested takes of a semaphore": (h, n) =>
    Effect.andThen(
      holdAll(n, permit(h, 2 * n)),
      times(n, () => permit(h, 2 * n).withLock(permit(h, 2 * n).withLock(Effect.void)))
    ),
  "permits in one scope": (h, n) => inOneScope(n, () => permit(h, n).scoped),
  "mutexes in one scope": ({ tools }, n) => inOneScope(n, (i) => tools.mutex(`${i}`).scoped),
  "holders of a mode before another mode": (h, n) =>
    behindHolders(n, room(h).lock("visit"), [room(h).lock("clean").withLock(Effect.void)]),
  "modes in one scope": (h, n) => inOneScope(n, () => room(h).lock("visit").scoped)
}

const even = ["task", TupleSpace.where("isEven")] as const

/** Adds 5n odd tuples, and n even ones among or behind them. */
const fill = ({ space }: Handles, n: number, order: "mixed" | "behind" | "ahead"): Step => {
  const [odd, own] = [Array.makeBy(5 * n, (i) => 2 * i + 1), Array.makeBy(n, (i) => 10 * i)]
  const all = order === "ahead" ? [...own, ...odd] : [...odd, ...own]
  return Effect.forEach(order === "mixed" ? all.toSorted((a, b) => a - b) : all, (i) => space.out(["task", i]), {
    concurrency: 50
  })
}

/** Runs a worker until it has handled n tuples. One with a slow handler does not prefetch. */
const work = Effect.fnUntraced(function* (
  { space }: Handles,
  n: number,
  handle: (deliveries: number) => Step,
  concurrency = 1
) {
  const done = yield* Latch.make()
  let left = n
  const count = Effect.suspend(() => (--left === 0 ? done.open : Effect.void))
  const worker = space.worker(even, (_, { deliveries }) => Effect.andThen(handle(deliveries), count), { concurrency })
  yield* Effect.raceFirst(done.await, worker)
})

const afterFill =
  (order: Parameters<typeof fill>[2], job: Job): Job =>
  (h, n) =>
    Effect.andThen(fill(h, n, order), job(h, n))

/**
 * Only a busy worker may skip the tuples that have not matched. A predicate may read the clock or other state, so a
 * single take, and a worker before it waits, must test them again.
 */
const tupleJobs: Record<string, Job> = {
  "a quick worker behind other tuples": afterFill("behind", (h, n) => work(h, n, () => Effect.void)),
  "a quick worker ahead of other tuples": afterFill("ahead", (h, n) => work(h, n, () => Effect.void)),
  "a slow worker among other tuples": afterFill("mixed", (h, n) => work(h, n, () => Effect.sleep(100))),
  "a concurrent worker among other tuples": afterFill("mixed", (h, n) => work(h, n, () => Effect.sleep(100), 8)),
  "a worker whose first deliveries fail": afterFill("ahead", (h, n) =>
    work(h, n, (deliveries) => (deliveries === 1 ? Effect.fail("first") : Effect.void))
  )
}

const jobs: Record<string, Job> = { ...treeJobs, ...coordinationJobs, ...tupleJobs }

export const places = {
  "without a store": Object.keys(tupleJobs),
  "in memory": Object.keys(jobs),
  "on a remote store": Object.keys(jobs),
  "through a typed client": Object.keys({ ...treeJobs, ...coordinationJobs, ...tupleJobs })
}

/** Returns the counts of `rows.ts`, and the bytes of the values that were committed and of the client's requests. */
export const measureJob = (name: string, place: keyof typeof places, n: number) => {
  let bytes = 0
  const wrap = (store: Backend["Service"]) => {
    store.sync!.watch(({ changes }) => changes.forEach(({ after }) => (bytes += after?.value.size ?? 0)))
    return stores["in memory"](store)
  }
  const program = function* ({
    connect,
    serve
  }: Parameters<Parameters<typeof withApi>[1]>[0]): Effect.fn.Return<any, unknown, any> {
    const store = yield* serve("server", place === "on a remote store" ? 1 : undefined, wrap)
    const client = yield* connect("server")
    const local = { space: LocalTupleSpace.make("space", definition) }
    const handles: any =
      place === "without a store" ? local : place === "through a typed client" ? Collections.remote(api) : api
    Object.assign(counts, noCounts())
    const job = Effect.scoped(Effect.timeout(jobs[name]!(handles, n), "1 hour"))
    yield* client.use(Effect.provideService(job, Store, store))
    return { reads: counts.reads, calls: counts.calls, bytes: bytes + JSON.stringify(client.requests).length }
  }
  return withApi<{ reads: number; calls: number; bytes: number }>(api, program, { store: { reportInterval: 0 } })
}
