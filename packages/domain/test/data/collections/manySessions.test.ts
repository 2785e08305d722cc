/**
 * A process that monitors many sessions must not run a transaction for each of them, and must still clean up after a
 * dead session.
 */
import * as Effect from "effect/Effect"
import { TestClock } from "effect/testing"
import { assert, it } from "@effect/vitest"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import * as sessionOps from "../../../src/data/sessions/sessionOps.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { number, raw } from "../../stm/support.ts"

it.effect("a process runs a dead session's cleanup actions, without a transaction per live session", () =>
  Effect.gen(function* () {
    const { stats } = (yield* Store).engine
    const add = (id: string, isAlive: boolean) =>
      raw.run((tx) => {
        tx.set(`held by ${id}`, number(1))
        if (isAlive) sessionOps.open(tx, id, 60_000)
        const cleanup = { kind: "remove", keys: [`held by ${id}`] } as const
        Sessions.addCleanup(tx, { id } as Sessions.Session, encodePart(0), cleanup)
      })
    for (let i = 0; i < 100; i++) yield* add(`process ${i}`, true)
    yield* Sessions.make({ lease: "4 seconds" })
    const before = stats.attempts
    yield* TestClock.adjust("1 second")
    assert.isBelow(stats.attempts - before, 10)
    yield* add("process 50 and dead", false)
    yield* TestClock.adjust("16 seconds")
    assert.isUndefined(yield* raw.run((tx) => tx.get("held by process 50 and dead")))
    assert.isDefined(yield* raw.run((tx) => tx.get("held by process 50")))
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)
