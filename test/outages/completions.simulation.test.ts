/**
 * Edge cases of handlers that acknowledge a leased item, tuple or job in the same transaction as their writes, by
 * `done` or `complete`. `test/leases` has the common cases, and `stage.ts` the simulated store.
 */
import { Effect, Fiber, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DCounter, DJobs, DQueue, Lock, Migrations, Sessions, Store, Tx } from "@weft/domain"
import { endSession, InspectProcesses } from "@weft/domain/internal"
import { Collections, ServerFunction } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { unavailableError, onAllCalls, onStage, type Stage } from "./stage.ts"

type Step = Effect.Effect<any, any, any>

const value = Schema.Int
const paid = DCounter.make("paid")
const item = DQueue.make("item", { value })
const tuple = StoreTupleSpace.make("tuple", { tuple: Schema.Tuple([value]) })
const job = DJobs.make("job", { value })
const Kind = Schema.Literals(["item", "tuple", "job"])
const book = ServerFunction.make("book", {
  payload: { kind: Kind, lease: ServerFunction.Lease },
  error: Sessions.LeaseLost,
  run: ({ kind, lease }) =>
    Effect.andThen(
      paid.add(1),
      kind === "job" ? ServerFunction.complete(job, lease) : ServerFunction.complete({ item, tuple }[kind], lease)
    )
})
const shop = { book, item, job, locks: Lock.make("locks"), tuple }
const remote = Collections.remote(shop)

const put: Record<typeof Kind.Type, Step> = { item: item.offer(1), tuple: tuple.out([1]), job: job.add(1) }
const inOneCommit = (done: Step): Step => Tx.transact(Effect.andThen(paid.add(1), done))

/** Takes one piece of work. `commit` adds 1 to `paid`, and acknowledges the work. */
type Process = (handler: (commit: Step, delivery: number) => Step) => Step

const processes: Record<string, Record<typeof Kind.Type, Process>> = {
  locally: {
    item: (handler) => item.process((_, { deliveries, done }) => handler(inOneCommit(done), deliveries)),
    tuple: (handler) => tuple.process([any], (_, { deliveries, done }) => handler(inOneCommit(done), deliveries)),
    job: (handler) => job.process((_, run) => handler(inOneCommit(run.complete()), run.attempts))
  },
  "over RPC": {
    item: (handler) =>
      remote.item.process((_, { deliveries, lease }) => handler(remote.book({ kind: "item", lease }), deliveries)),
    tuple: (handler) =>
      remote.tuple.process([any], (_, { deliveries, lease }) =>
        handler(remote.book({ kind: "tuple", lease }), deliveries)
      ),
    job: (handler) =>
      remote.job.process((_, { attempts, lease }) => handler(remote.book({ kind: "job", lease }), attempts))
  }
}

/** Ends the sessions in the store. Their processes notice that only at their next heartbeat. */
const endSessions = Effect.flatMap(
  InspectProcesses.sessions,
  Effect.forEach(({ session }) => endSession(Store, session))
)

const reasonOf = (step: Step) => Effect.map(Effect.flip(step), (error: any) => error.reason ?? error)
const lost = { _tag: "Unavailable", code: "LeaseLost" }

it(
  "a call that fails with LeaseLost does not use up its idempotency key, so the redelivery can commit",
  onStage(function* (stage) {
    const [worker, other] = [yield* stage.client(shop), yield* stage.healthy]
    yield* other.run(put.item)
    const losing = remote.item.process((_, { deliveries, lease }) =>
      Effect.andThen(
        other.run(Effect.when(endSessions, Effect.succeed(deliveries === 1))),
        remote.book({ kind: "item", lease }, { idempotencyKey: "order" })
      )
    )
    yield* worker.run(losing)
    expect(yield* other.run(paid.get)).toBe(1)
  })
)

describe.each(Object.keys(processes))("%s", (way) => {
  const isLocal = way === "locally"
  // The calls of these tests differ only in the service that they need.
  const h = isLocal ? shop : (remote as unknown as typeof shop)

  const setUp = Effect.fnUntraced(function* (stage: Stage, kind: typeof Kind.Type) {
    const worker: Effect.Success<Stage["local"]> = yield* isLocal ? stage.local : Effect.orDie(stage.client(shop))
    const other = yield* stage.healthy
    yield* other.run(put[kind])
    /** Returns the number of the next delivery, if there is one within a minute. */
    const next = other
      .run(processes["locally"]![kind]((_, delivery) => Effect.succeed(delivery)))
      .pipe(Effect.timeoutOrElse({ duration: "1 minute", orElse: () => Effect.succeed("none") }))
    return { other, worker, outcome: Effect.all({ paid: other.run(paid.get), next }) }
  })

  describe.each(Kind.literals)("the handler of a leased %s", (kind) => {
    const process = processes[way]![kind]

    it(
      "gets no warning if it has acknowledged its work itself",
      onStage(function* (stage) {
        const { worker } = yield* setUp(stage, kind)
        yield* worker.run(process((commit) => commit))
        expect(stage.logs).toEqual([])
      })
    )

    it(
      "is not run again if it fails after its commit",
      onStage(function* (stage) {
        const { outcome, worker } = yield* setUp(stage, kind)
        const failing = process((commit) => Effect.andThen(commit, Effect.fail("late")))
        expect(yield* worker.run(Effect.flip(failing))).toBe("late")
        expect(yield* outcome).toEqual({ paid: 1, next: "none" })
      })
    )

    it(
      "loses a lock together with its lease, and `process` takes the work again",
      onStage(function* (stage) {
        const { other, outcome, worker } = yield* setUp(stage, kind)
        const losing = process((commit, delivery) =>
          h.locks.write("/output").withLock(delivery === 1 ? Effect.andThen(other.run(endSessions), commit) : commit)
        )
        yield* worker.run(losing)
        expect(yield* outcome).toEqual({ paid: 1, next: "none" })
      })
    )

    it(
      "is interrupted when an outage outlasts its lease, and `process` takes the work again",
      onStage(function* (stage) {
        const { outcome, worker } = yield* setUp(stage, kind)
        const running = yield* worker.fork(process((commit, delivery) => (delivery === 1 ? Effect.never : commit)))
        yield* Effect.andThen(
          Effect.sleep("1 second"),
          stage.outage(onAllCalls(unavailableError), Effect.sleep("20 seconds"))
        )
        yield* Fiber.join(running)
        expect([yield* outcome, stage.countLogs("lost its lease")]).toEqual([{ paid: 1, next: "none" }, 1])
      })
    )
  })

  describe.each(["item", "tuple"] as const)("`done` of a leased %s", (kind) => {
    const take: Effect.Effect<{ readonly done: Step }, unknown, any> =
      kind === "item" ? h.item.takeLeased : h.tuple.takeLeased([any])
    const withDone = (use: (done: Step) => Step) => Effect.scoped(Effect.flatMap(take, ({ done }) => use(done)))

    it(
      "fails with Unavailable after a lost lease",
      onStage(function* (stage) {
        const { other, outcome, worker } = yield* setUp(stage, kind)
        const late = withDone((done) => Effect.andThen(other.run(endSessions), done))
        expect(yield* worker.run(reasonOf(late))).toMatchObject(lost)
        expect((yield* outcome).next).toBe(2)
      })
    )

    it(
      "stays in effect if the lease is lost afterwards, and a second call fails with InvalidInput",
      onStage(function* (stage) {
        const { other, outcome, worker } = yield* setUp(stage, kind)
        const twice = withDone((done) => Effect.all([done, other.run(endSessions), reasonOf(done)]))
        expect((yield* worker.run(twice))[2]._tag).toBe("InvalidInput")
        expect((yield* outcome).next).toBe("none")
      })
    )

    it(
      "fails with InvalidInput after its scope has closed, and does not acknowledge the next delivery",
      onStage(function* (stage) {
        const { outcome, worker } = yield* setUp(stage, kind)
        const stale = yield* worker.run(Effect.flip(withDone(Effect.fail)))
        expect(
          (yield* worker.run(Effect.flip(withDone(() => Effect.flatMap(reasonOf(stale), Effect.fail)))))._tag
        ).toBe("InvalidInput")
        expect((yield* outcome).next).toBe(3)
      })
    )

    it(
      "succeeds if a reset has removed its work",
      onStage(function* (stage) {
        const { other, worker } = yield* setUp(stage, kind)
        yield* worker.run(withDone((done) => Effect.andThen(other.run(Migrations.reset()), done)))
      })
    )

    if (isLocal)
      it(
        "fails its transaction during a drop, but the handler can still succeed",
        onStage(function* (stage) {
          const { other, worker } = yield* setUp(stage, kind)
          yield* other.run(Effect.replicateEffect(put[kind], 600).pipe(Tx.transact))
          // While a drop is unfinished, the process that began it can't even open the collection.
          const beginDrop = Effect.flip(Migrations.drop(kind, { onProgress: () => Effect.fail("stop") }))
          const refused = processes[way]![kind]((commit) => Effect.andThen(beginDrop, reasonOf(commit)))
          expect(yield* worker.run(refused)).toMatchObject({ code: "Dropped" })
          expect(yield* other.run(paid.get)).toBe(0)
        })
      )

    if (isLocal)
      it(
        "fails with InvalidInput if a transaction calls it twice, and is rolled back",
        onStage(function* (stage) {
          const { outcome, worker } = yield* setUp(stage, kind)
          const twice = withDone((done) => inOneCommit(Effect.andThen(done, done)))
          expect((yield* worker.run(reasonOf(twice)))._tag).toBe("InvalidInput")
          expect(yield* outcome).toEqual({ paid: 0, next: 2 })
        })
      )
  })

  it(
    "closing a tuple's scope without `done` counts as a failure, and repeated interruptions cause a backoff",
    onStage(function* (stage) {
      const { other, outcome, worker } = yield* setUp(stage, "tuple")
      const hold = Effect.scoped(Effect.andThen(h.tuple.takeLeased([any]), Effect.never))
      const counts = []
      for (let i = 0; i < 4; i++) {
        yield* worker.run(Effect.timeoutOption(hold, 500))
        counts.push(yield* other.run(Effect.delay(tuple.count([any]), 100)))
      }
      expect(counts).toEqual([1, 1, 1, 0])
      yield* worker.run(Effect.scoped(h.tuple.takeLeased([any])))
      expect((yield* outcome).next).toBe(2)
    })
  )
})

it(
  "a function can't complete work by the lease of another collection",
  onStage(function* (stage) {
    const [client, other] = [yield* stage.client(shop), yield* stage.healthy]
    yield* other.run(Effect.all([put.item, put.tuple]))
    const crossed = Effect.gen(function* () {
      const [ofItem, ofTuple] = [yield* remote.item.takeLeased, yield* remote.tuple.takeLeased([any])]
      const calls = [
        remote.book({ kind: "tuple", lease: ofItem.lease }),
        remote.book({ kind: "item", lease: ofTuple.lease })
      ]
      return yield* Effect.forEach(calls, reasonOf)
    })
    expect(yield* client.run(crossed)).toMatchObject([{ _tag: "LeaseLost" }, { _tag: "LeaseLost" }])
    expect(yield* other.run(paid.get)).toBe(0)
  })
)
