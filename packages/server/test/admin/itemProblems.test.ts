/** Tests what `weft problems` says about the handlers of clients, and about dead letters that block producers. */
import { Effect, Fiber, Redacted, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, DTopic, Sessions } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { until } from "@weft/domain/test/until"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { everyone, onSite } from "../support/simulatedSite.ts"
import { type Any, problems, runThenWait, simulate } from "./problemsWorld.ts"

const value = Schema.Int
const tuple = Schema.Tuple([value])
const lines = Effect.map(problems, (all) => all.map(problemLine))

describe("a hung handler in a client is overdue after a minute, if earlier ones were quick", () => {
  const [queue, space] = [DQueue.make("queue", { value }), StoreTupleSpace.make("space", { tuple })]
  const complete = ServerFunction.make("complete", {
    payload: { lease: ServerFunction.Lease },
    error: Sessions.LeaseLost,
    run: ({ lease }) => ServerFunction.complete(queue, lease)
  })
  const api = { queue, space, complete }
  const remote = Collections.remote(api)
  const item = (handler: Parameters<typeof remote.queue.process>[0]) =>
    Effect.andThen(remote.queue.offer(1), remote.queue.process(handler as () => Any))
  const present = (body: Any) =>
    Effect.andThen(
      remote.space.out([1]),
      remote.space.process([any], () => body)
    )
  const awaited = (body: Any) =>
    Effect.all([remote.space.process([any], () => body), Effect.delay(remote.space.out([1]), "20 seconds")], {
      concurrency: 2
    })
  const quick = Effect.sleep("2 seconds")

  it.each<readonly [string, earlier: Any, hung: Any]>([
    ["an item", item(() => quick), item(() => Effect.never)],
    ["an item that a function completes", item((_, { lease }) => remote.complete({ lease })), item(() => Effect.never)],
    ["a tuple", present(quick), present(Effect.never)],
    ["a tuple for which the earlier one has waited", awaited(quick), present(Effect.never)]
  ])("with %s", (_, earlier, hung) =>
    onSite(
      everyone,
      function* ({ serve, service, store }) {
        yield* serve("one", { login: undefined, token: Redacted.make(tokenOf("worker")) })
        const use = (yield* service("worker")).use as (step: Any) => Effect.Effect<unknown, unknown>
        // The cast is right, because the check opens a process of its own.
        const linesNow = Effect.provideService(lines as Effect.Effect<Array<string>, unknown, Backend>, Backend, store)
        yield* Effect.andThen(use(earlier), Effect.forkScoped(use(hung)))
        expect(yield* Effect.delay(linesNow, "55 seconds")).toEqual([])
        expect(yield* Effect.delay(linesNow, "20 seconds")).toEqual([
          expect.stringMatching(/a handler has held its \w+ for 1m/)
        ])
      },
      api
    )
  )
})

describe("work that always fails is a problem, although other work succeeds", () => {
  const [queue, space] = [DQueue.make("queue", { value }), StoreTupleSpace.make("space", { tuple })]
  const handle = (n: number) => (n === 0 ? Effect.fail("malformed") : Effect.void)

  it.each<readonly [string, worker: Any, add: (n: number) => Any]>([
    ["item", queue.worker(handle), (n) => queue.offer(n)],
    ["tuple", space.worker([any], ([n]) => handle(n)), (n) => space.out([n])]
  ])("with one %s", (noun, worker, add) =>
    simulate(
      Effect.gen(function* () {
        const traffic = Effect.forever(Effect.delay(add(1), "1 second"))
        yield* Effect.forkScoped(runThenWait(Effect.all([add(0), worker, traffic], { concurrency: "unbounded" })))
        expect(yield* Effect.delay(lines, "100 seconds")).toEqual([
          expect.stringMatching(new RegExp(`malformed.*1 ${noun} keeps failing, 7 times so far`))
        ])
      })
    )
  )
})

describe("work that keeps failing stays a problem while its retry runs", () => {
  const [queue, space] = [DQueue.make("queue", { value }), StoreTupleSpace.make("space", { tuple })]
  const [jobs, topic] = [DJobs.make("jobs", { value }), DTopic.make("topic", { value })]
  let runs = 0
  const handle = (n: number) => (n !== 0 ? Effect.void : ++runs < 5 ? Effect.fail("malformed") : Effect.never)
  const grace = { grace: 0 }

  it.each<readonly [string, worker: Any, add: (n: number) => Any]>([
    ["an item", queue.worker(handle, { ...grace, concurrency: 2 }), (n) => queue.offer(n)],
    ["a tuple", space.worker([any], ([n]) => handle(n), { ...grace, concurrency: 2 }), (n) => space.out([n])],
    ["a job", jobs.worker(handle, { ...grace, concurrency: 2 }), (n) => jobs.add(n)],
    [
      "a message",
      Effect.flatMap(topic.subscribe("audit"), ({ worker }) => worker(({ value }) => handle(value), grace)),
      (n) => topic.publish(n)
    ]
  ])("with %s", (_, worker, add) =>
    simulate(
      Effect.gen(function* () {
        runs = 0
        const traffic = Effect.forever(Effect.delay(add(1), "1 second"))
        const all = Effect.all([worker, Effect.delay(add(0), 500), traffic], { concurrency: "unbounded" })
        yield* Effect.forkScoped(runThenWait(all))
        yield* until(() => runs === 5, { pause: Effect.sleep("1 second"), maxPauses: 200 })
        expect(yield* lines).toEqual([expect.stringMatching(/malformed.*(keeps failing, 4 times|4 runs failed)/)])
      })
    )
  )
})

describe("a backlog in a group", () => {
  const jobs = DJobs.make("jobs", { value })
  const rated = (max: number) => ({ key: "a", rateLimit: { max, per: "1 minute" } }) as const
  const work = jobs.worker(() => Effect.sleep("7 seconds"), { grace: 0 })
  const limit = jobs.group("a").setLimits({ rateLimit: rated(2).rateLimit })

  it.each<readonly [string, isLate: boolean, group: DJobs.AddOptions["group"], run: Any]>([
    ["waits for its rate limit", false, rated(2), work],
    ["waits for a rate limit that was set later", false, "a", Effect.andThen(limit, work)],
    ["has no rate limit", true, "a", work],
    ["is far below its rate limit", true, rated(100), work],
    ["has a rate limit, and no worker", true, rated(2), Effect.never],
    ["has lost its worker at the limit", true, rated(2), Effect.timeoutOption(work, "30 seconds")],
    ["is on hold", true, rated(2), Effect.andThen(jobs.group("a").hold("1 hour"), work)]
  ])("that %s is late: %s", (_, isLate, group, run) =>
    simulate(
      Effect.gen(function* () {
        const add = jobs.addMany(Array.from({ length: 60 }, (_, value) => ({ value, group })))
        yield* Effect.forkScoped(runThenWait(Effect.andThen(add, run)))
        yield* Effect.sleep("170 seconds")
        // These fall into a wait, into a run after a wait, and into the run after that.
        const all = yield* Effect.replicateEffect(Effect.delay(lines, "7 seconds"), 3)
        expect(all.map((each) => each.some((line) => line.includes("late")))).toEqual([isLate, isLate, isLate])
      })
    )
  )
})

describe("dead letters", () => {
  const queueOf = (strategy: "suspend" | "dropping" | "sliding", capacity = 2) =>
    DQueue.make("queue", { value, capacity, strategy, maxDeliveries: 1 })
  const [suspend, dropping, sliding] = [queueOf("suspend"), queueOf("dropping"), queueOf("sliding")]
  const space = StoreTupleSpace.make("space", { tuple, maxTuples: 2, maxDeliveries: 1 })
  const fail = Effect.flip(suspend.process(Effect.fail))
  const deadLetter = Effect.andThen(suspend.offer(1), fail)
  const deadTuple = Effect.andThen(space.out([1]), Effect.flip(space.process([1], Effect.fail)))
  const waits = (offer: Any) => Effect.timeout(offer, "1 second")

  it.each<readonly [string, isBlocked: boolean, steps: ReadonlyArray<Any>]>([
    ["an offer waits", true, [deadLetter, deadLetter, waits(suspend.offer(1))]],
    ["an offer is dropped", true, [Effect.all([deadLetter, deadLetter, dropping.offer(1)])]],
    ["the rest is too small for an offerAll", true, [deadLetter, waits(suspend.offerAll([1, 2]))]],
    ["data fills the rest of a space", true, [deadTuple, space.out([2]), space.out([3])]],
    ["no producer has found the queue full", false, [deadLetter, deadLetter]],
    ["the queue slides", false, [deadLetter, deadLetter, sliding.offer(1), fail, sliding.offerIfRoom(1)]],
    ["one was removed", false, [deadLetter, deadLetter, dropping.offer(1), suspend.removeDeadLetters(1)]],
    [
      "the capacity was raised",
      false,
      [deadLetter, deadLetter, dropping.offer(1), queueOf("suspend", 9).offer(1), fail]
    ],
    ["a backlog fills the rest", false, [deadLetter, dropping.offerAll([1, 2])]]
  ])("if %s, block producers: %s", (_, isBlocked, steps) =>
    simulate(
      Effect.gen(function* () {
        yield* Effect.forEach(steps, (step) => runThenWait(step, "15 seconds"))
        const found = (yield* lines).filter((line) => line.includes("dead letter"))
        expect(found.map((line) => line.includes("blocks producers"))).toEqual([isBlocked])
      })
    )
  )

  it("don't block producers while a handler has the rest", () =>
    simulate(
      Effect.gen(function* () {
        yield* runThenWait(Effect.all([deadLetter, dropping.offerAll([1, 2])]), 0)
        yield* Effect.forkScoped(runThenWait(suspend.process(() => Effect.never)))
        expect(yield* Effect.delay(lines, "15 seconds")).toEqual([expect.stringMatching(/queue: 1 dead letter$/)])
      })
    ))
})

it("a message that keeps failing in a client is a problem with its remedy, until a run succeeds", () => {
  const api = { news: DTopic.make("news", { value }) }
  const { news } = Collections.remote(api)
  return onSite(
    everyone,
    function* ({ serve, service, store }) {
      yield* serve("one", { login: undefined, token: Redacted.make(tokenOf("worker")) })
      const { use } = yield* service("worker")
      // The cast is right, because the check opens a process of its own.
      const linesNow = Effect.provideService(lines as Effect.Effect<Array<string>, unknown, Backend>, Backend, store)
      const { process, worker } = yield* use(news.subscribe("mailer"))
      const failing = yield* Effect.forkScoped(use(worker(() => Effect.fail("503"))))
      yield* use(news.publish(1))
      expect(yield* Effect.delay(linesNow, "40 seconds")).toEqual([
        expect.stringMatching(/503.* the last \d runs failed .* `weft topic skip news mailer \d+\.0` skips/)
      ])
      yield* Effect.andThen(Fiber.interrupt(failing), use(process(() => Effect.void)))
      // A subscription without unread messages has no problem anyway.
      yield* Effect.andThen(Effect.sleep("20 seconds"), use(news.publish(2)))
      expect(yield* linesNow).toEqual([])
    },
    api
  )
})
