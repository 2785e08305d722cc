/** The options of a transaction have the same effect whether or not another transaction is around it. */
import { Cause, Duration, Effect, Option, Schedule, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DQueue, DRef, RetryPolicy, Store, Tx } from "../../src/index.ts"
import { contenderIn } from "../../src/stm/contention/Contender.ts"
import { attemptOf } from "../../src/stm/run/runTransaction.ts"
import { type Elsewhere, storeKinds, runOn } from "./twoStores.ts"

const price = DRef.make("price", { value: Schema.Int, initial: 0 })
const note = DRef.make("note", { value: Schema.String, initial: "" })
const orders = DQueue.make("orders", { value: Schema.String })

/** A body whose first `conflicts` attempts have a conflict. */
const conflicting = (elsewhere: Elsewhere, conflicts: number) => {
  const counts = { runs: 0 }
  const body = Effect.gen(function* () {
    const before = yield* price.get
    if (++counts.runs <= conflicts) yield* elsewhere(price.update((n) => n + 100))
    yield* price.set(before + 1)
  })
  return { body, counts }
}

const outcomeOf = <R>(call: Effect.Effect<unknown, { readonly _tag: string }, R>) =>
  Effect.match(call, { onSuccess: () => "committed", onFailure: ({ _tag }) => _tag })

const twice = Schedule.upTo(Schedule.spaced("10 seconds"), { times: 2 })
const rows = [
  { name: "retries within the schedule commit", options: { retry: twice }, conflicts: 2, ends: ["committed", 3, 20] },
  {
    name: "an exhausted schedule fails with RetriesExhausted",
    options: { retry: twice, escalate: false },
    conflicts: 9,
    ends: ["RetriesExhausted", 3, 20]
  },
  {
    name: "the timeout fires during a retry delay",
    options: { retry: twice, timeout: 15_000 },
    conflicts: 9,
    ends: ["TransactionTimeout", 2, 15]
  },
  {
    name: "the timeout fires in the body",
    options: { timeout: 5_000 },
    last: Effect.never,
    ends: ["TransactionTimeout", 1, 5]
  },
  {
    name: "the timeout fires in a wait",
    options: { timeout: 5_000 },
    last: orders.take,
    ends: ["TransactionTimeout", 1, 5]
  },
  { name: "a retry within the timeout commits", options: { timeout: 5_000 }, conflicts: 1, ends: ["committed", 2, 0] }
]

describe.each(storeKinds)("options %s", (storeKind) => {
  describe.each([0, 1, 2])("inside %i transactions", (depth) => {
    it.each(rows)("$name", ({ ends, last = Effect.void, conflicts = 0, options }) =>
      runOn(storeKind, function* (elsewhere) {
        const { body, counts } = conflicting(elsewhere, conflicts)
        let call = Effect.tap(outcomeOf(Tx.transactWith(Effect.all([body, last]), options)), (text) => note.set(text))
        for (let n = 0; n < depth; n++) call = Tx.transact(call)
        const [time, outcome] = yield* Effect.timed(call)
        expect([outcome, counts.runs, Math.round(Duration.toSeconds(time))]).toEqual(ends)
        expect([yield* note.get, (yield* price.get) % 100]).toEqual([outcome, outcome === "committed" ? 1 : 0])
      })
    )
  })

  it("a nested schedule replaces the default RetryPolicy, but not that of the outer transaction", () =>
    runOn(storeKind, function* (elsewhere) {
      const nested = (conflicts = 2) => Tx.transactWith(conflicting(elsewhere, conflicts).body, { retry: twice })
      const retry = RetryPolicy.times(0)
      expect(yield* outcomeOf(Effect.provide(Tx.transact(nested()), RetryPolicy.layer(retry)))).toBe("committed")
      // On a remote store, the key is hot and cached by now. So two attempts may end without a conflict.
      expect(yield* outcomeOf(Tx.transactWith(Effect.ignore(nested(3)), { retry }))).toBe("RetriesExhausted")
    }))

  it("each call of one function has its own timeout", () =>
    runOn(storeKind, function* (elsewhere) {
      const next = Effect.option(Tx.transactWith(orders.take, { timeout: "10 seconds" }))
      yield* Effect.forkChild(Effect.delay(elsewhere(orders.offer("tea")), "15 seconds"))
      expect(yield* Tx.transact(Effect.all([next, next]))).toEqual([Option.none(), Option.some("tea")])
    }))

  it("a call that has ended does not time out while the rest of the transaction waits", () =>
    runOn(storeKind, function* (elsewhere) {
      const next = Effect.option(Tx.transactWith(orders.take, { timeout: "10 seconds" }))
      yield* orders.offer("tea")
      expect(yield* Tx.transact(Effect.all([next, next]))).toEqual([Option.some("tea"), Option.none()])
      yield* orders.offer("jam")
      yield* Effect.forkChild(Effect.delay(elsewhere(orders.offer("bun")), "1 minute"))
      expect(yield* Tx.transact(Effect.all([next, orders.take]))).toEqual([Option.some("jam"), "bun"])
    }))

  it("a nested `escalate: false` keeps the whole transaction from blocking other processes", () =>
    runOn(storeKind, function* (elsewhere) {
      const stopsOthers = Effect.withFiber((fiber) => {
        const { priority, turn } = contenderIn(attemptOf(fiber)!.transaction) ?? {}
        return Effect.succeed((priority ?? turn)?.sharedKey !== undefined)
      })
      for (const escalate of [false, true]) {
        const slow = Effect.delay(conflicting(elsewhere, 2).body, "200 millis")
        expect(yield* Tx.transact(Tx.transactWith(Effect.andThen(slow, stopsOthers), { escalate }))).toBe(escalate)
      }
    }))

  it("`runLocked` is refused inside a transaction that is not locked", () =>
    runOn(storeKind, function* () {
      const cause = yield* Effect.flip(Effect.sandbox(Tx.transact(Store.runLocked(price.set(1)))))
      expect(Cause.pretty(cause)).toContain("around the outermost transaction")
    }))
})
