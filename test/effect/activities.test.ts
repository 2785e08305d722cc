/**
 * Activities of Effect's cluster workflows that run as transactions (`ClusterSchema.WithTransaction`), on a cluster of
 * one process. Their writes must commit once, together with their result, or not at all.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Schedule, Schema } from "effect"
import {
  ClusterSchema,
  ClusterWorkflowEngine,
  Entity,
  RunnerHealth,
  Runners,
  Sharding,
  ShardingConfig
} from "effect/cluster"
import { Rpc } from "effect/rpc"
import { Activity, DurableClock, Workflow, type WorkflowEngine } from "effect/workflow"
import { DQueue, DRef, Store, Tx } from "@weft/domain"
import * as WeftCluster from "@weft/domain/effect/WeftCluster"
import { outsideTransactions } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { withoutSyncMethods } from "@weft/domain/test/CollectionSuite"
import { until } from "@weft/domain/test/until"

const balance = DRef.make("balance", { value: Schema.Int, initial: 100 })
const approvals = DQueue.make("approvals", { value: Schema.Int })

const Transfer = Workflow.make("Transfer", {
  payload: { id: Schema.String },
  success: Schema.Int,
  error: Schema.String,
  idempotencyKey: ({ id }) => id
})
const Suspending = Transfer.annotate(Workflow.SuspendOnFailure, true)

type Step<A = number> = Effect.Effect<
  A,
  string,
  Store | Sharding.Sharding | WorkflowEngine.WorkflowEngine | WorkflowEngine.WorkflowInstance
>

/** An activity that takes 30 from the balance, and then runs `rest`. */
const withdrawThen = (rest: Step) =>
  Activity.make({
    name: "withdraw",
    success: Schema.Int,
    error: Schema.String,
    execute: Effect.andThen(Effect.orDie(balance.update((cents) => cents - 30)), rest)
  }).annotate(ClusterSchema.WithTransaction, true)

const Bank = Entity.make("Bank", [
  Rpc.make("Deposit", { payload: { result: Schema.Number }, success: Schema.Int }),
  Rpc.make("Notify")
])
  .annotateRpcs(ClusterSchema.Persisted, true)
  .annotateRpcs(ClusterSchema.WithTransaction, true)

/** Adds 1 to the balance, and responds with the given result. */
const bank = Bank.toLayer({
  Deposit: ({ payload }) => Effect.as(Effect.orDie(balance.update((cents) => cents + 1)), payload.result),
  // @effect-diagnostics-next-line promiseInEffectSuccess:off -- this is the mistake that the storage refuses
  Notify: (): Effect.Effect<void, never, Store> => Effect.as(Effect.orDie(balance.set(0)), Promise.resolve())
})

const start = Transfer.execute({ id: "one" })

/** `tryPromise` wraps the bailout of the wait as the cause of its error. */
const takeInCallback = Effect.flatMap(Effect.context<Store>(), (context) =>
  Effect.orDie(Effect.tryPromise(() => Effect.runPromiseWith(context)(approvals.take)))
)

const isWaiting = Store.useSync(({ engine }) => engine.stats.waits > 0)

describe.each([
  ["in memory", () => MemoryBackend.layer()],
  ["on an asynchronous store", () => withoutSyncMethods(MemoryBackend.layer())]
])("a transactional activity %s", (_, backend) => {
  const store = Store.layer(backend())
  const cluster = (body: Step, workflow = Transfer) =>
    workflow
      .toLayer(() => body)
      .pipe(
        Layer.merge(bank),
        Layer.provideMerge(ClusterWorkflowEngine.layer),
        Layer.provideMerge(Layer.provideMerge(Sharding.layer, Runners.layerNoop)),
        Layer.provide(RunnerHealth.layerNoop),
        Layer.provide(WeftCluster.layer()),
        Layer.provide(
          ShardingConfig.layer({ entityMessagePollInterval: 50, entityTerminationTimeout: 50, shardsPerGroup: 4 })
        ),
        Layer.provideMerge(store)
      )

  it.live("commits only the writes of its successful retry", () => {
    let tries = 0
    const third = Effect.suspend(() => (++tries < 3 ? Effect.fail("closed") : Effect.succeed(tries)))
    return Effect.gen(function* () {
      assert.deepStrictEqual([yield* start, yield* balance.get], [3, 70])
    }).pipe(Effect.provide(cluster(Activity.retry(withdrawThen(third), { times: 2 }))))
  })

  it.live.each([
    ["an error", Effect.fail("closed")],
    ["a defect", Effect.die("closed")]
  ] as const)("writes nothing if it ends with %s, which becomes its result", ([, end]) =>
    Effect.gen(function* () {
      assert.include(String(yield* Effect.exit(start)), "closed")
      assert.strictEqual(yield* balance.get, 100)
    }).pipe(Effect.provide(cluster(withdrawThen(end))))
  )

  it.live("writes nothing if it fails and suspends its workflow", () =>
    Effect.gen(function* () {
      const id = yield* Suspending.execute({ id: "one" }, { discard: true })
      yield* until(Effect.map(Suspending.poll(id), Option.isSome))
      assert.strictEqual(yield* balance.get, 100)
    }).pipe(Effect.provide(cluster(withdrawThen(Effect.fail("closed")), Suspending)))
  )

  it.live("wakes from a durable sleep, and commits its writes once", () => {
    const sleep = DurableClock.sleep({ name: "pause", duration: 20, inMemoryThreshold: 0 })
    return Effect.gen(function* () {
      assert.deepStrictEqual([yield* start, yield* balance.get], [1, 70])
    }).pipe(Effect.provide(cluster(withdrawThen(Effect.as(sleep, 1)))))
  })

  it.live("sends a message only once if it then sleeps durably", () => {
    const deposit = Effect.flatMap(Bank.client, (client) => client("a").Deposit({ result: 0 }, { discard: true }))
    const sleep = DurableClock.sleep({ name: "pause", duration: 20, inMemoryThreshold: 0 })
    return Effect.gen(function* () {
      yield* start
      // The entity handles its requests in order, so all earlier ones are done when this one is.
      yield* (yield* Bank.client)("a").Deposit({ result: 0 })
      assert.strictEqual(yield* balance.get, 72)
    }).pipe(Effect.provide(cluster(withdrawThen(Effect.as(Effect.andThen(Effect.orDie(deposit), sleep), 1)))))
  })

  it.live("(here an entity's handler) writes nothing if its result can't be encoded", () =>
    Effect.gen(function* () {
      const response = yield* Effect.exit((yield* Bank.client)("a").Deposit({ result: 0.5 }))
      assert.deepStrictEqual([response._tag, yield* balance.get], ["Failure", 100])
    }).pipe(Effect.provide(cluster(Effect.succeed(0))))
  )

  it.live("(here an entity's handler) writes nothing if it returns a promise", () =>
    Effect.gen(function* () {
      assert.include(String(yield* Effect.exit((yield* Bank.client)("a").Notify())), "Effect.tryPromise")
      assert.strictEqual(yield* balance.get, 100)
    }).pipe(Effect.provide(cluster(Effect.succeed(0))))
  )

  const withdraw = Effect.orDie(balance.update((cents) => cents - 30))
  const interruptCases: ReadonlyArray<
    readonly [string, (interrupt: Effect.Effect<void>) => Step<unknown>, string, number]
  > = [
    [
      "after a write fails, and writes nothing",
      (interrupt) => Effect.all([withdraw, interrupt]),
      "would count twice",
      100
    ],
    [
      "after a nested transaction fails, and writes nothing",
      (interrupt) => Effect.all([Effect.orDie(Tx.transact(withdraw)), interrupt]),
      "would count twice",
      100
    ],
    ["before its writes commits them once", (interrupt) => Effect.all([interrupt, withdraw, withdraw]), "Success", 40],
    [
      "within Tx.transact commits once",
      (interrupt) => Effect.orDie(Tx.transact(Effect.all([withdraw, interrupt]))),
      "Success",
      70
    ]
  ]
  it.live.each(interruptCases)("that is interrupted and retried %s", ([, body, result, cents]) => {
    let tries = 0
    const activity = Activity.make({
      name: "repeated",
      error: Schema.String,
      execute: body(Effect.suspend(() => (++tries === 1 ? Effect.interrupt : Effect.void))),
      interruptRetryPolicy: Schedule.recurs(1)
    }).annotate(ClusterSchema.WithTransaction, true)
    return Effect.gen(function* () {
      assert.include(String(yield* Effect.exit(start)), result)
      assert.strictEqual(yield* balance.get, cents)
    }).pipe(Effect.provide(cluster(Effect.as(activity, 1))))
  })

  describe.each([
    ["", Transfer],
    [", in a workflow that suspends on failures", Suspending]
  ])("is run again instead of failing%s", (_, workflow) => {
    it.live.each([
      ["", Effect.orDie(approvals.take)],
      [" in an async callback", takeInCallback]
    ] as const)("if it waits for a change%s", ([, take]) =>
      Effect.gen(function* () {
        const result = yield* Effect.forkChild(start)
        yield* Effect.raceFirst(until(isWaiting), Fiber.join(result))
        assert.strictEqual(yield* balance.get, 100)
        yield* approvals.offer(7)
        assert.deepStrictEqual([yield* Fiber.join(result), yield* balance.get], [7, 70])
      }).pipe(Effect.provide(cluster(withdrawThen(take), workflow)))
    )

    it.live("if it conflicts, even if that attempt then fails", () => {
      let runs = 0
      const overtaken = Effect.gen(function* () {
        if (runs++ > 0) return runs
        yield* Effect.orDie(outsideTransactions(balance.set(200)))
        return yield* Effect.fail("decided on an old balance")
      })
      return Effect.gen(function* () {
        assert.deepStrictEqual([yield* start, yield* balance.get], [2, 170])
      }).pipe(Effect.provide(cluster(withdrawThen(overtaken), workflow)))
    })
  })

  it.live("lets its runner shut down while it waits for a change, and continues in the next runner", () => {
    const runner = () => cluster(withdrawThen(Effect.orDie(approvals.take)))
    return Effect.gen(function* () {
      const begin = Effect.andThen(Transfer.execute({ id: "one" }, { discard: true }), until(isWaiting))
      yield* Effect.provide(begin, runner())
      yield* approvals.offer(7)
      assert.deepStrictEqual([yield* Effect.provide(start, runner()), yield* balance.get], [7, 70])
    }).pipe(Effect.provide(store))
  })
})
