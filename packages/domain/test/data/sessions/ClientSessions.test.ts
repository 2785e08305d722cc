/** The sessions that a server holds for its clients, on a store that is 1 ms away, in simulated time. */
import { Effect } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { encode, encodePart } from "../../../src/core/keys/KeyCodec.ts"
import * as Cells from "../../../src/core/sessions/SessionCells.ts"
import { jsonValue } from "../../../src/core/values/JsonValue.ts"
import * as ClientSessions from "../../../src/data/sessions/ClientSessions.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

const held = encode([null, "test", "held"])

const hold = Operation.make(Store, "test", (tx) => {
  tx.set(held, jsonValue({ held: true }))
  tx.set(Cells.cleanupPrefix("client") + encodePart("a"), Cells.cleanupValue({ kind: "remove", keys: [held] }))
})

const isHeld = Operation.make(Store, "test", (tx) => tx.get(held) !== undefined)

// A close reads and commits twice. Each of these times falls into one of its round trips.
it.for([0.5, 2.5, 4.5, 6.5])("a close that is interrupted after %d ms still releases what the client held", (millis) =>
  Effect.gen(function* () {
    const server = yield* FarStore.openProcess(FarStore.uncached(MemoryBackend.make()))
    yield* server.run(Effect.andThen(ClientSessions.open(Store, "client", undefined, Effect.void), hold))
    const closed = yield* server.run(Effect.timeoutOption(ClientSessions.close(Store, "client"), millis))
    expect(closed._tag).toBe("None")
    yield* Effect.sleep(100)
    expect(yield* server.run(isHeld)).toBe(false)
  }).pipe(Effect.scoped, (test) => new Sim().run(test))
)
