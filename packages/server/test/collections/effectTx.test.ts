/** Inside `Effect.tx`, remote handles refuse writes as local ones do. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DQueue, Lock, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const served = { orders: DQueue.make("orders", { value: Schema.Int }), locks: Lock.make("locks") }
const { locks, orders } = Collections.remote(served)

const program = Effect.gen(function* () {
  yield* Effect.tx(Tx.outside(orders.offer(1)))
  for (const write of [Effect.asVoid(orders.offer(2)), Effect.asVoid(orders.poll), Effect.asVoid(orders.take)])
    expect((yield* Effect.flip(Effect.tx(write))).message).toContain("inside Effect.tx")
  const lockedRead = Effect.tx(locks.write("/a").withLock(orders.size))
  expect([yield* lockedRead, yield* lockedRead]).toEqual([1, 1])
})

it("a client can read and lock inside Effect.tx, but not write", () =>
  Effect.flatMap(serveApi(served, MemoryBackend.make()), ({ port }) =>
    Effect.provide(program, Client.layer(served, `weft://127.0.0.1:${port}`))
  ).pipe(run))
