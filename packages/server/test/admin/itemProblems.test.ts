/** Tests what `weft problems` says about the handlers of clients, and about dead letters that block producers. */
import { Effect, Fiber, Redacted, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DQueue, DTopic, Sessions } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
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
