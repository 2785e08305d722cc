/**
 * Tests which timeouts the dashboard reports as problems. A deliberate wait (for data, an item or a lock) that reaches
 * its own timeout is not reported. A timeout for any other reason is. Runs in simulated time.
 */
import { type Duration, Effect, Logger, Option, Schedule, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { DJobs, DMap, DQueue, Lock, Sessions, Tx } from "@weft/domain"
import * as Catalog from "@weft/domain/Catalog"
import * as Coordination from "@weft/domain/Coordination"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreError, Unavailable } from "@weft/domain/StoreError"
import { openProcess, remote, uncached } from "@weft/domain/test/FarStore"
import { Sim } from "@weft/domain/testing/Sim"
import { StoreTupleSpace } from "@weft/tuplespace"
import { statusOf } from "../../src/admin/status.ts"
import { administrator } from "../../src/admin/Viewer.ts"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"

type Any = Effect.Effect<unknown, unknown, any>

const messages = DMap.make("messages", { key: Schema.Int, value: Schema.Int })
const uploads = DQueue.make("uploads", { value: Schema.Int })
const mails = DJobs.make("mails", { value: Schema.Int, result: Schema.Int, keepCompleted: "1 day" })
const space = StoreTupleSpace.make("render", { tuple: Schema.Tuple([Schema.String]) })
const printers = Coordination.semaphore("printers", { permits: 1 })

const timeout = "10 seconds"
const withTimeout = (body: Any) => Tx.transactWith(body, { label: "poll", timeout })
const nested = (body: Any) => Tx.transactWith(Tx.transactWith(body, { timeout }), { label: "poll" })
const awaitData = Effect.flatMap(messages.get(1), (found) => Tx.check(found._tag === "Some" && found.value < 0))
const takeLock = Lock.request({ write: ["/export"] }, { timeout }).withLock(Effect.void)
const takePermit = printers.take(1, { timeout }).withLock(Effect.void)
const holdBoth = Lock.write("/export").withLock(printers.take().withLock(Effect.never))

const unreachable = new StoreError({ reason: new Unavailable({ message: "The store is away" }) })
const noLostWorkers = Effect.succeed({ queues: new Set<string>(), isDecided: true })

interface Scenario {
  /** What another process does meanwhile. */
  readonly other?: Any
  /** What happens to the waiter's calls to the store, from `afterMillis` of its wait on. */
  readonly store?: { readonly does: "hang" | "fail"; readonly afterMillis: number }
  /** How long after the other process the waits begin. */
  readonly delay?: Duration.Input
}

/** Runs `wait` three times concurrently in one process. Returns the errors, and the problems reported afterwards. */
const runScenario = (wait: Any, { other = Effect.void, store, delay = 0 }: Scenario = {}) => {
  const server = MemoryBackend.make()
  const program = Effect.gen(function* () {
    const neighbour = yield* openProcess(remote(server))
    yield* Effect.forkScoped(neighbour.run(other))
    let isDown = false
    const there = Effect.suspend(() => {
      if (!isDown) return Effect.sleep(1)
      return store?.does === "hang" ? Effect.sleep("30 seconds") : Effect.fail(unreachable)
    })
    const breaks = Effect.andThen(Effect.repeat(Effect.sleep(500), { until: () => isDown }), unreachable)
    const changes: typeof server.changes = (request) =>
      store?.does === "fail" ? Stream.interruptWhen(server.changes(request), breaks) : server.changes(request)
    const waiter = yield* openProcess({ ...uncached(server, { there }), changes })
    yield* Effect.sleep("1 second")
    const goDown = Effect.sync(() => (isDown = store !== undefined))
    yield* store?.afterMillis === 0 ? goDown : Effect.forkScoped(Effect.delay(goDown, store?.afterMillis ?? 0))
    yield* Effect.sleep(delay)
    const errors = yield* waiter.run(Effect.replicateEffect(Effect.flip(wait), 3, { concurrency: 3 }))
    isDown = false
    yield* Effect.sleep("45 seconds")
    const status = Effect.flatMap(Catalog.list, (all) => statusOf(administrator, all, [], noLostWorkers))
    return { errors, problems: (yield* neighbour.run(status)).problems.map(problemLine) }
  })
  return new Sim({ seed: 1, idleIterations: 1 }).run(
    // The cast is right, because each process provides its store.
    Effect.scoped(program).pipe(
      Effect.provideService(Sessions.Lease, "4 hours"),
      Effect.provide(Logger.layer([]))
    ) as Effect.Effect<{ errors: Array<any>; problems: Array<string> }>
  )
}

const wasWaiting = (errors: ReadonlyArray<any>) => errors.map((error) => (error.reason ?? error).wasWaiting)

const slowly = (body: Any) => Effect.andThen(Effect.andThen(messages.get(1), Effect.sleep(200)), body)
const frequentWrites = Effect.repeat(
  messages.modifyAt(1, (last) => Option.some(Option.getOrElse(last, () => 0) + 1)),
  Schedule.spaced(100)
)

it.each<[string, Any, Scenario?]>([
  ["data", withTimeout(awaitData)],
  ["data, in a nested transaction", nested(awaitData)],
  ["data, while other changes keep waking it", withTimeout(slowly(awaitData)), { other: frequentWrites }],
  ["an item", withTimeout(uploads.take)],
  ["a tuple", withTimeout(space.take(["task"]))],
  ["a job's result", withTimeout(mails.awaitResult("a")), { other: mails.add(1, { id: "a", delay: "1 day" }) }],
  ["a lock", takeLock, { other: holdBoth }],
  ["a permit", takePermit, { other: holdBoth }],
  ["data, under a lock", Lock.read("/feed").withLock(withTimeout(awaitData))]
])("a wait for %s that times out is not reported as a problem", async (_, wait, scene) => {
  const { errors, problems } = await runScenario(wait, scene)
  expect(wasWaiting(errors)).toEqual([true, true, true])
  expect(problems).toEqual([])
})

const conflicting = Tx.transactWith(slowly(messages.set(1, 0)), {
  label: "poll",
  timeout,
  retry: Schedule.spaced("6 seconds")
})
const afterArrival = (body: Any) => Effect.andThen(Effect.flatMap(messages.has(2), Tx.check), body)
const arrivesLate = Effect.delay(messages.set(2, 0), "8 seconds")

it.each<[string, Any, Scenario?]>([
  ["conflicts", conflicting, { other: frequentWrites }],
  ["a body that hangs", withTimeout(Effect.never)],
  ["a body that hangs after its wait", withTimeout(afterArrival(Effect.never)), { other: arrivesLate }],
  ["a nested body that hangs after its wait", nested(afterArrival(Effect.never)), { other: arrivesLate }],
  ["a slow store", withTimeout(awaitData), { store: { does: "hang", afterMillis: 0 } }],
  ["an outage during a wait", withTimeout(awaitData), { store: { does: "fail", afterMillis: 1_000 } }],
  ["a slow store while taking a free lock", takeLock, { store: { does: "hang", afterMillis: 0 } }],
  ["a slow store while taking a free permit", takePermit, { store: { does: "hang", afterMillis: 0 } }],
  [
    "an outage while waiting for a held lock",
    takeLock,
    { other: holdBoth, store: { does: "fail", afterMillis: 1_000 } }
  ]
])("a timeout because of %s is reported as a problem", async (_, wait, scene) => {
  const { errors, problems } = await runScenario(wait, scene)
  expect(wasWaiting(errors)).toEqual([false, false, false])
  expect(problems).toEqual([expect.stringMatching(/Timeout.* · .*\b3 calls\b/)])
})

it("a lock that is held for minutes is reported, although its waiters have timed out", async () => {
  const { problems } = await runScenario(takeLock, { other: holdBoth, delay: "5 minutes" })
  expect(problems).toEqual([
    expect.stringMatching(
      /^lock "export": has been held for \dm, and others skip their work.*`weft lock free \/export --tree default --yes`/
    )
  ])
})
