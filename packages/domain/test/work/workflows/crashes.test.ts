/**
 * Tests crash recovery with a workflow for a shop's order. Its process dies right after one commit, and the execution
 * may be interrupted after another. In each case it must run all its steps once, or compensate them in reverse order.
 * By default it tries 8 random crashes, and 600 with `WEFT_SCALE=full`. Replay with `WEFT_SEED=<seed> npx vitest run
 * packages/domain/test/work/workflows/crashes.test.ts`.
 */
import { assert, it as test } from "@effect/vitest"
import { Context, Deferred, Effect, Exit, Fiber, Layer, Option, Schema } from "effect"
import { TestClock } from "effect/testing"
import { Workflow } from "effect/workflow"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { executions, race, scenario, signal, sleep, transactional } from "../../support/workflows/support.ts"

const stock = DCounter.make("stock")
const books = DMap.make("books", { key: Schema.String, value: Schema.String })
const appendToLog = (name: string) =>
  Effect.asVoid(books.modifyAt("log", (before) => Option.some(`${Option.getOrElse(before, () => "")} ${name}`)))
const loggingStep = (name: string) => Effect.asVoid(Effect.orDie(transactional(name, appendToLog(name))))

const reserve = transactional(
  "reserve",
  Effect.all([Effect.flatMap(stock.get, (left) => Tx.check(left > 0)), stock.add(-1), appendToLog("reserve")], {
    discard: true
  })
)

const order = (child: Effect.Effect<unknown, unknown, any>) =>
  Effect.gen(function* () {
    yield* Workflow.withCompensation(loggingStep("charge"), () =>
      Effect.andThen(sleep("bank", 1_500), loggingStep("refund"))
    )
    // The stock arrives long before the time limit, but after a crash the next worker may start later than that limit.
    const reserved = race(Effect.as(sleep("limit", 6_000), false), Effect.as(reserve, true))
    if (!(yield* Workflow.withCompensation(reserved, (has) => (has === true ? loggingStep("release") : Effect.void))))
      return yield* Effect.fail("no stock")
    yield* child
    yield* Workflow.withCompensation(loggingStep("pack"), () => loggingStep("unpack"))
    if ((yield* signal("decision")) !== "ship") return yield* Effect.fail("refused")
    return "shipped"
  })

/** The valid logs of a failed order: some first steps, and then their compensations. */
const compensatedLogs = [
  "",
  " charge refund",
  " charge reserve release refund",
  " charge reserve pack unpack release refund"
]

/** More commits than the first process makes for an order. */
const maxCommits = 30

const deadProcessError = storeError(new StoreError.Unavailable({ message: "The process is dead" }))

const runWithCrash = Effect.fnUntraced(function* (decision: string, crashAt: number, interruptAt: number) {
  const backend = yield* Backend
  const [crashed, mayInterrupt] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
  let commits = 0
  const crashingBackend = Layer.succeed(Backend, {
    ...backend,
    commit: (requests) =>
      Effect.gen(function* () {
        if (commits >= crashAt) return yield* deadProcessError
        const outcomes = yield* backend.commit(requests)
        if (++commits === interruptAt) yield* Deferred.succeed(mayInterrupt, undefined)
        return commits < crashAt
          ? outcomes
          : yield* Effect.andThen(Deferred.succeed(crashed, undefined), deadProcessError)
      })
  })
  const child = yield* scenario(() => Effect.succeed("born"), { workflow: "Child" })
  const app = yield* scenario(() => order(child.workflow.execute({ key: "a" })))
  const doomed = Context.get(yield* Layer.build(Layer.fresh(Store.layer(crashingBackend))), Store)
  yield* Effect.all([child.work, app.start, Effect.provideService(app.work, Store, doomed)])
  yield* Effect.forkChild(Effect.andThen(Deferred.await(crashed), app.work))
  yield* Effect.forkChild(Effect.andThen(Deferred.await(mayInterrupt), app.interrupt))
  yield* Effect.forkChild(Effect.delay(stock.add(1), 2_000))
  yield* Effect.forkChild(Effect.delay(app.send("decision", decision), 4_000))
  const exit = yield* Effect.exit(app.result)
  const log = Option.getOrElse(yield* books.get("log"), () => "")
  return { exit, log, job: yield* executions.queue("Law").get(app.id) }
})

const settle = Effect.replicateEffect(Effect.yieldNow, 30, { discard: true })

test.effect("an order is complete or compensated, after whichever commit its process dies", () =>
  Effect.gen(function* () {
    const seed = Prng.chooseSeed()
    const random = Prng.make(seed)
    for (let i = 0; i < (isFullScale ? 600 : 8); i++) {
      const [crashAt, decision] = [random.between(1, maxCommits), random.pick(["ship", "refuse"])]
      const interruptAt = random.chance(0.5) ? random.between(1, crashAt) : -1
      const layers = Layer.provideMerge(
        Store.layer(Layer.effect(Backend, Backend)),
        withoutSyncMethods(MemoryBackend.layer())
      )
      const fiber = yield* Effect.forkChild(
        Effect.provide(Effect.scoped(runWithCrash(decision, crashAt, interruptAt)), layers)
      )
      const what = `WEFT_SEED=${seed}: ${decision}, crash at ${crashAt}, interrupt at ${interruptAt}`
      for (let steps = 0; fiber.pollUnsafe() === undefined; steps++) {
        assert.isBelow(steps, 400, what)
        yield* Effect.andThen(settle, TestClock.adjust(500))
      }
      const { exit, job, log } = yield* Fiber.join(fiber)
      assert.include(Exit.isSuccess(exit) ? [" charge reserve pack"] : compensatedLogs, log, what)
      assert.isFalse(Exit.hasDies(exit) || Option.isSome(job), what)
    }
  })
)
