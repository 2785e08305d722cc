/**
 * An aborted attempt is either a conflict, which consults the retry Schedule, or a restart, which does not. Tests which
 * aborts are which, and which hooks of a participant run. In simulated time.
 */
import { Effect, Fiber, Option, Schedule, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { IsYielding } from "../../src/stm/client/Policy.ts"
import { DMap, Store, Tx, View } from "../../src/index.ts"
import type { Participant } from "../../src/stm/kernel/Participant.ts"
import { maxRestarts } from "../../src/stm/kernel/RunLoop.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { transact } from "../../src/stm/run/runTransaction.ts"
import * as FarStore from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore } from "./verify/support/farStore.ts"

const types = { key: Schema.String, value: Schema.Int }
const accounts = DMap.make("accounts", types)
const deposit = accounts.update("ada", (n) => n + 1)
const noRetries = { retry: Schedule.recurs(0) }

const simulate = <A>(program: () => Generator<Effect.Effect<any, unknown, Scope.Scope>, A>) =>
  new Sim({}).run(Effect.scoped(Effect.gen(program)))

/**
 * Opens two processes. The first has the account in its cache. `note` appends the reason for the current attempt to
 * `reasons`.
 */
const twoProcesses = Effect.gen(function* () {
  const server = MemoryBackend.make()
  const open = farStore(server)
  const [own, other] = [yield* open({ hasCache: true }), yield* open()]
  yield* own.run(Effect.all([accounts.set("ada", 0), Effect.sleep(50), accounts.update("ada", () => 0)]))
  yield* other.run(accounts.get("ada"))
  const reasons: Array<string> = []
  const note = Effect.map(Tx.attempt, ({ reason = "first" }) => void reasons.push(reason))
  return { server, own, other, reasons, note }
})

it.each<readonly [string, Effect.Effect<unknown, unknown, Store>]>([
  ["a write", deposit],
  ["a read", accounts.get("ada")]
])("a stale cache restarts %s, and does not count as a conflict", (_, body) =>
  simulate(function* () {
    const { note, other, own, reasons } = yield* twoProcesses
    yield* other.run(deposit)
    yield* own.run(Tx.transactWith(Effect.andThen(note, body), noRetries))
    expect(reasons).toEqual(["first", "restart"])
    expect(own.stats).toMatchObject({ localConflicts: 0, foreignConflicts: 0 })
  })
)

it("an outdated cache is not a conflict while the process commits other keys", () =>
  simulate(function* () {
    const { note, other, own, reasons } = yield* twoProcesses
    yield* other.run(deposit)
    const read = Tx.transact(Effect.andThen(note, accounts.get("ada")))
    yield* own.run(Effect.all([read, accounts.set("bob", 1)], { concurrency: 2 }))
    expect(reasons).toEqual(["first", "restart"])
    expect(own.stats).toMatchObject({ localConflicts: 0, foreignConflicts: 0 })
  }))

it("a stale View restarts the attempt, and does not count as a conflict", () =>
  simulate(function* () {
    const { note, other, own, reasons } = yield* twoProcesses
    const view = yield* own.run(View.make(accounts.get("ada")))
    yield* other.run(deposit)
    // The body writes, because the conflicts of a reader never count for a Schedule.
    const [, seen] = yield* own.run(Tx.transactWith(Effect.all([note, view.get, accounts.set("bob", 1)]), noRetries))
    expect([seen, reasons]).toEqual([Option.some(1), ["first", "restart"]])
  }))

it.each<readonly [string, Effect.Effect<unknown, unknown, Store>]>([
  ["a key", accounts.get("ada")],
  ["a range", accounts.entries()]
])("a view of %s shows a transaction what its process has just committed", (_, read) =>
  simulate(function* () {
    const { own } = yield* twoProcesses
    yield* own.run(accounts.get("bob"))
    const view = yield* own.run(View.make(Effect.orDie(read)))
    // The second read moves the snapshot over the deposit.
    const [seen] = yield* own.run(Effect.andThen(deposit, Tx.transact(Effect.all([view.get, accounts.get("bob")]))))
    expect(seen).toEqual(yield* own.run(read))
  })
)

it("a new epoch, or an index that another process has added, uses up no retry", () =>
  simulate(function* () {
    const { other, own, server } = yield* twoProcesses
    yield* server.raiseEpoch!(server.sync!.version)
    yield* own.run(Tx.transactWith(deposit, noRetries))
    const indexed = DMap.indexed("accounts", {
      ...types,
      indexes: { sum: { key: Schema.Int, of: (n: number) => [n] } }
    })
    yield* other.run(indexed.set("bob", 5))
    yield* own.run(Tx.transactWith(deposit, noRetries))
    expect(yield* other.run(Tx.transactWith(indexed.by.sum.get(2), noRetries))).toHaveLength(1)
  }))

it("building an index is not a conflict for the other fibers of the transaction that needs it", () =>
  simulate(function* () {
    const open = farStore()
    const [own, other] = [yield* open({ hasCache: true }), yield* open()]
    yield* other.run(accounts.setMany(Array.from({ length: 1200 }, (_, n) => [`${n}`, n] as const)))
    const byValue = { key: Schema.Int, of: (n: number) => [n] }
    const indexed = DMap.indexed("accounts", { ...types, indexes: { first: byValue, second: byValue } })
    // These reads notice that the first index is complete while the second one is being built.
    let read = 0
    const reads = Effect.forever(Effect.suspend(() => Effect.delay(indexed.get(`absent ${read++}`), 1)))
    // After a first read from the cache, the conflict would count as a stale read.
    const body = Effect.all([indexed.get("unknown"), Effect.raceFirst(indexed.by.first.get(2), reads)])
    const [, found] = yield* own.run(Tx.transactWith(body, noRetries))
    expect(found).toHaveLength(1)
  }))

it("only the first abort on cached data counts as a stale read, and later aborts count as conflicts from 1", () =>
  simulate(function* () {
    const { note, other, own, reasons } = yield* twoProcesses
    const body = Effect.all([note, deposit, Tx.outside(other.run(deposit))])
    const error = yield* Effect.flip(own.run(Tx.transactWith(body, { retry: Schedule.recurs(1) })))
    expect(error).toMatchObject({ _tag: "RetriesExhausted", conflict: { attempt: 2, local: false } })
    expect(reasons).toEqual(["first", "restart", "conflict"])
  }))

it("a conflict with the same process counts immediately, although the read came from the cache", () =>
  simulate(function* () {
    const { note, own, reasons } = yield* twoProcesses
    const error = yield* Effect.flip(
      own.run(Tx.transactWith(Effect.all([note, deposit, Tx.outside(deposit)]), noRetries))
    )
    expect(error).toMatchObject({ _tag: "RetriesExhausted", conflict: { attempt: 1, local: true } })
    expect(reasons).toEqual(["first"])
  }))

it("a transaction that keeps restarting gets no priority, and fails with Contended at maxRestarts", () =>
  simulate(function* () {
    const { note, own, reasons } = yield* twoProcesses
    const restart = Operation.make(Store, "restart", (tx) => {
      expect(own.engine.localPriority.isInUse).toBe(false)
      return tx.restart("the test had asked for it")
    })
    const error = yield* Effect.flip(own.run(Tx.transactWith(Effect.all([note, deposit, restart]), noRetries)))
    expect(error).toMatchObject({ reason: { _tag: "Unavailable", code: "Contended" } })
    expect(error.message).toContain("256 times (maxRestarts), the last time because the test had asked for it")
    expect(reasons).toHaveLength(maxRestarts + 1)
    expect(yield* own.run(accounts.get("ada"))).toEqual(Option.some(0))
  }))

it("restarts between conflicts don't add up to maxRestarts", () =>
  simulate(function* () {
    const { run } = yield* FarStore.openProcess(MemoryBackend.make())
    const restart = Operation.make(Store, "restart", (tx) => tx.restart("the test had asked for it"))
    const conflict = Effect.all([deposit, Tx.outside(deposit)], { discard: true })
    const body = Effect.flatMap(Tx.attempt, ({ reason }) => (reason === "restart" ? conflict : restart))
    const retry = Schedule.max([Schedule.spaced(1), Schedule.recurs(maxRestarts)])
    yield* run(accounts.set("ada", 0))
    // With priority, the body would wait for its own write outside.
    const yielding = Effect.provideService(Tx.transactWith(body, { retry }), IsYielding, true)
    expect(yield* Effect.flip(run(yielding))).toMatchObject({ _tag: "RetriesExhausted" })
  }))

it("the hooks of a participant run for each attempt, but not for a branch", () =>
  simulate(function* () {
    const { other, own } = yield* twoProcesses
    const heard: Array<string> = []
    const participant: Participant = {
      beforeBody: () => void heard.push("beforeBody"),
      afterBody: () => void (heard.at(-1) !== "afterBody" && heard.push("afterBody")),
      beforeCommit: (attempt, isWriting) => {
        heard.push(`beforeCommit ${isWriting}`)
        if (attempt.transaction.number === 2) attempt.abort({ _tag: "Restart", reason: "" })
      },
      aroundWait: (wait, { _tag }) => Effect.map(wait, () => void heard.push(_tag)),
      afterEnd: ({ _tag }) => void heard.push(_tag)
    }
    const isPaid = Effect.flatMap(accounts.get("ada"), (sum) => Tx.check(Option.contains(sum, 1)))
    const called = transact(Effect.andThen(isPaid, Tx.transact(deposit)), Store, { participant })
    const fiber = yield* Effect.forkChild(own.run(called as Effect.Effect<unknown>))
    yield* Effect.delay(other.run(deposit), 100)
    yield* Fiber.join(fiber)
    const outcomes = [["Wait"], ["beforeCommit true", "Restart"], ["beforeCommit true", "Success"]]
    expect(heard).toEqual(outcomes.flatMap((outcome) => ["beforeBody", "afterBody", ...outcome]))
  }))

it("an operation that runs again after a fetch runs its `onCommit` once", () =>
  simulate(function* () {
    const { other } = yield* twoProcesses
    let calls = 0
    const operation = Operation.make(Store, "read", (tx) => {
      tx.onCommit({ effect: Effect.sync(() => calls++) })
      tx.get("key")
    })
    yield* other.run(Tx.transact(operation))
    expect(calls).toBe(1)
  }))
