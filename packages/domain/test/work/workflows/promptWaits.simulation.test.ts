/**
 * Executions wait for signals and children that come around the end of a stay (`PromptWaits.ts`), while their workers
 * are killed, are cut off for longer than a lease, and lose replies, and while an operator pauses their queue. Each
 * must end, and commit each step once, in order.
 *
 * The default run has 2 seeds, `WEFT_SCALE=full` 500. `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { Clock, Effect, Layer, Logger, Random, Schedule, Schema } from "effect"
import { assert, it } from "vitest"
import { StoreError } from "../../../src/backend/StoreError.ts"
import * as DList from "../../../src/data/collections/DList.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { chooseSeed } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import * as SimCluster from "../../../testing/SimCluster.ts"
import { Situations } from "../../support/Situations.ts"
import { executions, signal, step, transactional, workflowNamed } from "../../support/workflows/support.ts"
import { inOrder, type WorkflowCode } from "./laws.ts"
import { range } from "./scheduling/shop.ts"

const [Talk, Child] = [workflowNamed("Talk"), workflowNamed("Child")]
const done = DList.make("done", { value: Schema.Tuple([Schema.String, Schema.Int]) })
const rounds = range(8)
const keysOf = (node: string) => range(2).map((i) => `${node} ${i}`)
const situations = new Situations(["a stay for a signal", "a stay for a child", "a kill", "a cut"])

const someTime = Effect.flatMap(Random.nextIntBetween(0, 5), (i) => Effect.sleep([0, 200, 400, 950, 1_050, 2_500][i]!))
const realMillis = Clock.clockWith((clock) => Effect.succeed(clock.currentTimeMillisUnsafe()))

/** A wait that lasts in one run, and has no step beside it, is a stay. */
const noted = (what: "a stay for a signal" | "a stay for a child", wait: WorkflowCode) =>
  Effect.map(Effect.all([realMillis, wait, realMillis]), ([from, , to]) => situations.note(what, to - from > 150))

const round = (key: string, i: number) =>
  inOrder(
    noted("a stay for a signal", signal(`${i}`)),
    i % 3 === 0 ? noted("a stay for a child", Child.execute({ key: `${key} ${i}` })) : Effect.void,
    transactional(`step ${i}`, Effect.asVoid(done.append([key, i])))
  )

const workers = Layer.mergeAll(
  Talk.toLayer(({ key }) => Effect.as(inOrder(...rounds.map((i) => round(key, i))), null)),
  Child.toLayer(() => step("work", someTime))
).pipe(Layer.provideMerge(WeftWorkflow.layer({ concurrency: 4, grace: 0 })))

const persistently = <A>(body: Effect.Effect<A, StoreError, Store | Tx.Transaction>) =>
  Effect.retry(Tx.transact(body), Schedule.spaced(100))

const converse = Effect.fnUntraced(function* (key: string) {
  const id = yield* Talk.execute({ key }, { discard: true })
  for (const i of rounds) {
    const isDone = Effect.map(done.values(), (all) => all.some((it) => it[0] === key && it[1] === i))
    if (yield* persistently(isDone)) continue
    yield* (yield* Random.nextBoolean) ? someTime : Effect.flatMap(Random.nextIntBetween(985, 1_015), Effect.sleep)
    yield* persistently(executions.signal(["Talk", id], `${i}`, { value: "go" }))
    // The next signal would make up for a lost wake-up.
    yield* persistently(Effect.flatMap(isDone, Tx.check))
  }
})

const queue = executions.queue("Talk")
const pauses = Effect.replicateEffect(inOrder(Effect.sleep(2_000), queue.pause, someTime, queue.resume), 3)
const nodes = ["node1", "node2"]

const node = (name: string) =>
  inOrder(
    Effect.all([...keysOf(name).map(converse), name === "node1" ? pauses : Effect.void], { concurrency: "unbounded" }),
    Effect.forEach(keysOf(name), (key) => Talk.execute({ key }))
  ).pipe(
    Effect.provide(Layer.fresh(workers)),
    // A start dies of an outage. Only a node that fails is restarted.
    Effect.catchDefect((it) => (StoreError.is(it) ? Effect.fail(it) : Effect.die(it))),
    Effect.provide(Logger.layer([]))
  ) as Effect.Effect<void, unknown, Store>

const check = Effect.map(done.values(), (all) => {
  for (const key of nodes.flatMap(keysOf))
    assert.deepStrictEqual(
      all.flatMap(([each, i]) => (each === key ? [i] : [])),
      rounds
    )
})

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 500 : 2))
const first = chooseSeed()

it(`no wake-up is lost, and no step repeats, in ${count} seeds`, { timeout: 7_200_000 }, async () => {
  for (let seed = first; seed < first + count; seed++) {
    const { cuts, kills } = await SimCluster.run({ node, check, nodes: nodes.length, seed, timeout: "10 minutes" })
    situations.note("a kill", kills > 0)
    situations.note("a cut", cuts > 0)
  }
  situations.assertAllReached()
})
