/** A cleanup action is stored as its JSON, and round-trips. Stores written by any release contain that format. */
import { assert, describe, it } from "vitest"
import { Collection } from "../../src/data/collections/base/Collection.ts"
import { QueueCells } from "../../src/data/collections/queue/QueueCells.ts"
import { redeliveryOf } from "../../src/data/leases/redelivery.ts"
import { encode, stampBytes } from "../../src/core/keys/KeyCodec.ts"
import { type Unlock, type CleanupAction, cleanupOf, cleanupValue } from "../../src/core/sessions/SessionCells.ts"
import { Value } from "../../src/core/values/Value.ts"
import { codecBytes, encodeString } from "../../src/core/values/ValueCodec.ts"

const unlock = (part: string | number, more: Partial<Unlock> = {}): Unlock => ({
  kind: "unlock",
  tree: encode([null, "lock", "desk"]),
  nodes: [
    { node: encode([]), mode: 1 },
    { node: encode([part]), mode: 4 }
  ],
  holding: [],
  owner: 'somebody "else"',
  nonce: "17",
  ...more
})

const cleanups: Readonly<Record<string, CleanupAction>> = {
  "a lock": unlock("a"),
  "a lock taken while holding other locks": unlock("a", { holding: [stampBytes(7, 0), stampBytes(2 ** 40, 3)] }),
  "an upgrade": unlock("a", { holding: [stampBytes(7, 0)], upgrades: stampBytes(7, 0) }),
  "a lock with a numeric path and a non-ASCII owner": unlock(-1.5, { owner: "Zoë ∆" }),
  "a lock whose owner has a long name": unlock("a", { owner: "x".repeat(70_000) }),
  "a waiter's ticket": { kind: "ticket", prefix: encode(["x", 3]), nonce: "0" }
}

describe("cleanup actions", () => {
  for (const [name, cleanup] of Object.entries(cleanups)) {
    it(`${name}: encodes as its JSON, and round-trips`, () => {
      const value = cleanupValue(cleanup)
      const bytes = encodeString(JSON.stringify(cleanup), 0, codecBytes.json)
      assert.strictEqual(value.size, bytes.length)
      assert.deepStrictEqual(value.bytes, bytes)
      assert.isUndefined(value.ascii)
      assert.deepStrictEqual(cleanupOf(value), cleanup)
      assert.deepStrictEqual(cleanupOf(new Value(bytes)), cleanup)
    })
  }

  it("the cleanup action of an item with `redeliverAfter: Infinity` round-trips", () => {
    const base = new Collection({ name: "queue", kind: "DQueue" })
    const redelivery = redeliveryOf("queue", { redeliverAfter: Number.POSITIVE_INFINITY })
    const cells = new QueueCells(base, undefined, redelivery)
    const cleanup = cells.cleanupFor(base.items + stampBytes(7, 0), {
      maxDeliveries: 10,
      backoffMillis: redelivery.backoffMillis(1)
    })
    assert.deepStrictEqual(cleanupOf(new Value(cleanupValue(cleanup).bytes)), cleanup)
  })
})
