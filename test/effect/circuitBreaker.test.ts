/** Tests `WeftCircuitBreaker` against Effect's store in memory, and what only a shared store has. */
import { assert, it } from "@effect/vitest"
import { Context, Duration, Effect, Exit, Fiber, Layer, Logger, Result, Schema, Scope } from "effect"
import { CircuitBreaker } from "effect/persistence"
import { TestClock } from "effect/testing"
import { DRef, Store, Tx } from "@weft/domain"
import * as WeftCircuitBreaker from "@weft/domain/effect/WeftCircuitBreaker"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { inBoth, stores } from "./stores.ts"

type Circuits = CircuitBreaker.CircuitBreakerStore["Service"]

const key = "mailer"
const tripAtOnce = { tripPolicy: CircuitBreaker.consecutive(1), openFor: Duration.seconds(1) }

const twoProcesses = (options?: WeftCircuitBreaker.Options, store = stores["memory"]!) =>
  Effect.map(
    inBoth(store, () => WeftCircuitBreaker.layerStore(options)),
    ([a, b]) => [a, b].map(Context.get(CircuitBreaker.CircuitBreakerStore)) as [Circuits, Circuits]
  )

const call = (circuits: Circuits, outcome: "Success" | "Failure", options = tripAtOnce) =>
  Effect.scoped(
    Effect.flatMap(circuits.admit(key), ({ generation }) => circuits.record({ key, generation, outcome, ...options }))
  )

const rejectionOf = (circuits: Circuits) => Effect.map(Effect.flip(circuits.admit(key)), ({ reason }) => reason._tag)

const policies = [
  CircuitBreaker.consecutive(3),
  CircuitBreaker.rate({ threshold: 0.6, size: 5, minimumCalls: 3 }),
  CircuitBreaker.rate({ threshold: 0, size: 2 })
]

it.effect.each(policies)("two processes behave as Effect's one store in memory does, with %j", (tripPolicy) =>
  Effect.gen(function* () {
    const random = new Prng(chooseSeed())
    const both = yield* twoProcesses({ probeLease: "1 day" })
    const model = Context.get(yield* Layer.build(CircuitBreaker.layerStoreMemory()), CircuitBreaker.CircuitBreakerStore)
    const running: Array<readonly [ours: number, model: number]> = []
    const seen = new Set<string>()
    const shown = (result: Result.Result<CircuitBreaker.Admission, CircuitBreaker.CircuitBreakerError>) =>
      Result.isSuccess(result) ? { ...result.success, generation: 0 } : { ...result.failure.reason }
    for (let step = 0; step < 500; step++) {
      const ours = random.pick(both)
      const action = random.below(5)
      if (action === 0) yield* TestClock.adjust(100 * random.below(3))
      else if (action <= 2 && running.length < 4) {
        const [a, b] = [yield* Effect.result(Effect.scoped(ours.admit(key))), yield* Effect.result(model.admit(key))]
        assert.deepStrictEqual(shown(a), shown(b))
        if (Result.isSuccess(a) && Result.isSuccess(b)) running.push([a.success.generation, b.success.generation])
      } else if (running.length > 0) {
        const [a, b] = running.splice(random.below(running.length), 1)[0]!
        const outcome = random.pick(["Success", "Failure", "Failure", "Ignored"] as const)
        const ended = { key, outcome, tripPolicy, openFor: Duration.millis(100 * random.below(3)) }
        const transition = yield* model.record({ ...ended, generation: b })
        assert.deepStrictEqual(yield* ours.record({ ...ended, generation: a }), transition)
        if (transition !== undefined) seen.add(transition.from + transition.to)
      }
      assert.deepStrictEqual(yield* ours.state(key), yield* model.state(key))
    }
    assert.strictEqual(seen.size, 3)
  })
)

it.live.each(Object.keys(stores))("concurrent calls all count, and only one probes, on %s", (name) =>
  Effect.gen(function* () {
    const both = yield* twoProcesses({}, stores[name])
    const twenty = Array.from({ length: 20 }, (_, i) => both[i % 2]!)
    const options = { tripPolicy: CircuitBreaker.consecutive(20), openFor: Duration.zero }
    const transitions = yield* Effect.forEach(twenty, (each) => call(each, "Failure", options), { concurrency: 20 })
    assert.strictEqual(transitions.filter(Boolean).length, 1)
    const admitted = yield* Effect.forEach(twenty, (each) => Effect.exit(each.admit(key)), { concurrency: 20 })
    assert.strictEqual(admitted.filter(Exit.isSuccess).length, 1)
  })
)

it.effect("a probe keeps its lease while it runs, and is replaced once its process has died", () =>
  Effect.gen(function* () {
    const [a, b] = yield* twoProcesses({ idleTimeToLive: "2 seconds" })
    yield* Effect.andThen(call(a, "Failure"), TestClock.adjust("1 second"))
    const process = yield* Scope.make()
    const { generation } = yield* Scope.provide(a.admit(key), process)
    yield* TestClock.adjust("31 seconds")
    assert.strictEqual(yield* rejectionOf(b), "CircuitHalfOpen")
    yield* Effect.andThen(Scope.close(process, Exit.void), TestClock.adjust("10 seconds"))
    assert.include(yield* b.admit(key), { probe: true, consecutiveOpenings: 1, transition: undefined })
    assert.isUndefined(yield* a.record({ key, generation, outcome: "Success", ...tripAtOnce }))
    assert.strictEqual(yield* rejectionOf(a), "CircuitHalfOpen")
  })
)

it.effect("a probe that has ended does not take its lease back", () =>
  Effect.gen(function* () {
    const [a] = yield* twoProcesses()
    yield* Effect.andThen(call(a, "Failure"), TestClock.adjust("1 second"))
    const { generation } = yield* a.admit(key)
    yield* Effect.andThen(
      a.record({ key, generation, outcome: "Ignored", ...tripAtOnce }),
      TestClock.adjust("4 seconds")
    )
    assert.include(yield* a.state(key), { _tag: "HalfOpen", probing: false })
  })
)

it.effect("a circuit stays while it is used or open, and an outcome from before its expiry is dropped", () =>
  Effect.gen(function* () {
    const [a] = yield* twoProcesses({ idleTimeToLive: "1 second" })
    const { generation } = yield* a.admit(key)
    yield* Effect.andThen(TestClock.adjust("2 seconds"), a.admit(key))
    assert.isUndefined(yield* a.record({ key, generation, outcome: "Failure", ...tripAtOnce }))
    const options = { tripPolicy: CircuitBreaker.consecutive(2), openFor: Duration.infinity }
    yield* call(a, "Failure", options)
    yield* Effect.replicateEffect(Effect.andThen(TestClock.adjust(990), a.admit(key)), 3)
    assert.include(yield* call(a, "Failure", options), { to: "Open" })
    yield* TestClock.adjust("1 hour")
    assert.strictEqual(yield* rejectionOf(a), "CircuitOpen")
  })
)

const onStore = Layer.provideMerge(WeftCircuitBreaker.layerStore(), Store.layerMemory)

it.effect.each(policies)("the calls of a healthy dependency write nothing, with %j", (tripPolicy) =>
  Effect.gen(function* () {
    const [circuits, { engine }] = [yield* CircuitBreaker.CircuitBreakerStore, yield* Store]
    const calls = Effect.andThen(call(circuits, "Success", { ...tripAtOnce, tripPolicy }), TestClock.adjust(1))
    const version = Effect.map(engine.backend.read({ keys: [], ranges: [] }), (reply) => reply.version)
    const before = yield* Effect.andThen(Effect.replicateEffect(calls, 5), version)
    assert.strictEqual(yield* Effect.andThen(Effect.replicateEffect(calls, 20), version), before)
  }).pipe(Effect.provide(onStore))
)

it.effect("a call counts although its transaction fails, but not under Tx.explain", () =>
  Effect.gen(function* () {
    const { execute, state } = yield* CircuitBreaker.make({ ...tripAtOnce, openDuration: "1 second" })
    const long = "k".repeat(10_000)
    const failing = execute(Effect.fail("down"), { key: long })
    yield* Tx.explain(Effect.flip(failing))
    assert.strictEqual((yield* state(long))._tag, "Closed")
    yield* Effect.flip(Tx.transact(failing))
    assert.strictEqual((yield* state(long))._tag, "Open")
    yield* Effect.flip(execute(Effect.fail("down"), { key }))
    yield* TestClock.adjust("1 second")
    const probe = yield* Effect.forkChild(Tx.transact(execute(Effect.sleep("15 seconds"), { key })))
    yield* TestClock.adjust("14 seconds")
    assert.include(yield* state(key), { probing: true })
    yield* Effect.andThen(TestClock.adjust("1 second"), Fiber.join(probe))
    assert.strictEqual((yield* state(key))._tag, "Closed")
  }).pipe(Effect.provide(onStore))
)

it.effect("a conflict of the caller's transaction is no failure of the dependency", () =>
  Effect.gen(function* () {
    const { execute, state } = yield* CircuitBreaker.make({ ...tripAtOnce, openDuration: "1 second" })
    const price = DRef.make("price", { value: Schema.Int, initial: 0 })
    yield* price.set(1)
    const body = Effect.gen(function* () {
      yield* price.update((n) => n + 10)
      if ((yield* Tx.attempt).number === 1) yield* Tx.outside(price.set(2))
      return yield* execute(Effect.andThen(other.get, price.get), { key })
    })
    const other = DRef.make("other", { value: Schema.Int, initial: 0 })
    assert.deepStrictEqual([yield* Tx.transact(body), (yield* state(key))._tag], [12, "Closed"])
  }).pipe(Effect.provide(onStore))
)

it.effect("an error of the store is a CircuitBreakerStoreError, and a probe reports each failed renewal", () =>
  Effect.gen(function* () {
    const scope = yield* Scope.make()
    const [a] = yield* Scope.provide(twoProcesses(), scope)
    const logs: Array<unknown> = []
    yield* Effect.andThen(call(a, "Failure"), TestClock.adjust("1 second"))
    yield* Effect.provideService(
      a.admit(key),
      Logger.CurrentLoggers,
      new Set([Logger.make(({ message }) => logs.push(message))])
    )
    yield* Effect.andThen(Scope.close(scope, Exit.void), TestClock.adjust("7 seconds"))
    assert.strictEqual(yield* rejectionOf(a), "CircuitBreakerStoreError")
    assert.strictEqual(logs.filter((message) => String(message).includes("renew its lease")).length, 2)
  })
)

it("refuses invalid options", () => {
  assert.throws(() => WeftCircuitBreaker.layerStore({ probeLease: 0 }), /probeLease/)
  assert.throws(() => WeftCircuitBreaker.layerStore({ idleTimeToLive: -1 }), /idleTimeToLive/)
  assert.throws(() => WeftCircuitBreaker.layerStore({ prefix: "a" } as never), /prefix/)
})
