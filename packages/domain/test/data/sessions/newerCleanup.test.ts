/**
 * A cleanup action of a dead session that is unknown or fails blocks no other action. Failed and lost sessions leak no
 * finalizers. In simulated time.
 */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { TestClock } from "effect/testing"
import { encode, encodePart } from "../../../src/core/keys/KeyCodec.ts"
import * as Cells from "../../../src/core/sessions/SessionCells.ts"
import { jsonValue } from "../../../src/core/values/JsonValue.ts"
import * as sessionOps from "../../../src/data/sessions/sessionOps.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { Engine } from "../../../src/stm/engine/Engine.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"

/** Lets `millis` pass in steps, so that each timer can do its work. */
const pass = (millis: number) =>
  Effect.repeat(Effect.andThen(TestClock.adjust(500), Effect.repeat(Effect.yieldNow, { times: 20 })), {
    times: millis / 500 - 1
  })

it.effect("cleanup actions of an unknown, newer kind are preserved, and don't block other actions", () =>
  Effect.gen(function* () {
    const operation = <A>(run: Parameters<typeof Operation.make<Store, A>>[2]) => Operation.make(Store, "test", run)
    const held = encode([null, "test", "held"])
    const actionKey = (name: string) => Cells.cleanupPrefix("dead") + encodePart(name)
    yield* operation((tx) => {
      sessionOps.open(tx, "dead")
      tx.set(held, jsonValue({ held: true }))
      // More actions than one transaction runs.
      for (let i = 0; i < 100; i++) tx.set(actionKey(`a${i}`), jsonValue({ kind: "newer" }))
      tx.set(actionKey("b"), Cells.cleanupValue({ kind: "remove", keys: [held] }))
    })
    yield* Sessions.current(Store)
    yield* pass(30_000)
    const left = yield* operation((tx) =>
      [held, actionKey("a99"), actionKey("b")].map((key) => tx.get(key) !== undefined)
    )
    assert.deepStrictEqual(left, [false, true, false])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a cleanup action that fails does not block the cleanup of other sessions", () =>
  Effect.gen(function* () {
    const operation = <A>(run: Parameters<typeof Operation.make<Store, A>>[2]) => Operation.make(Store, "test", run)
    const held = encode([null, "test", "held"])
    const tooLong = held + "x".repeat(10_000)
    yield* operation((tx) => {
      tx.set(held, jsonValue({ held: true }))
      for (const [sid, key] of [
        ["dead 1", tooLong],
        ["dead 2", held]
      ] as const)
        tx.set(Cells.cleanupPrefix(sid), Cells.cleanupValue({ kind: "remove", keys: [key] }))
    })
    yield* Sessions.current(Store)
    yield* pass(5_000)
    assert.isFalse(yield* operation((tx) => tx.get(held) !== undefined))
  }).pipe(Effect.provide(Store.layerMemory))
)

const countFinalizers = ({ scope: { state } }: Engine): number =>
  state._tag === "Open" ? (state.finalizers?.size ?? 1) : 0

it.effect("a session that could not be opened leaves nothing in the scope of its store", () =>
  Effect.gen(function* () {
    const { engine } = yield* Store
    const failToOpen = Effect.flip(Effect.provideService(Sessions.current(Store), Sessions.Lease, 0))
    yield* failToOpen
    const before = countFinalizers(engine)
    for (let i = 0; i < 5; i++) yield* failToOpen
    assert.strictEqual(countFinalizers(engine), before)
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a lost session leaks no finalizer into the store's scope once a new session replaces it", () =>
  Effect.gen(function* () {
    const { engine } = yield* Store
    const loseSession = Effect.gen(function* () {
      yield* Sessions.renew(Store, yield* Sessions.current(Store))
      yield* Sessions.current(Store)
      yield* Effect.repeat(Effect.yieldNow, { times: 100 })
    })
    yield* loseSession
    const before = countFinalizers(engine)
    for (let i = 0; i < 5; i++) yield* loseSession
    assert.strictEqual(countFinalizers(engine), before)
  }).pipe(Effect.provide(Store.layerMemory))
)
