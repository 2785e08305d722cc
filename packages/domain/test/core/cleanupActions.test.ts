/** The stored text of a cleanup action never changes, since files of all versions contain it. */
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
  "a lock while holding": unlock("a", { holding: [stampBytes(7, 0), stampBytes(2 ** 40, 3)] }),
  "an upgrade": unlock("a", { holding: [stampBytes(7, 0)], upgrades: stampBytes(7, 0) }),
  "a lock of a number and of other letters": unlock(-1.5, { owner: "Zoë ∆" }),
  "a lock whose owner has a long name": unlock("a", { owner: "x".repeat(70_000) }),
  "a ticket": { kind: "ticket", prefix: encode(["x", 3]), nonce: "0" }
}

describe("cleanup actions", () => {
  for (const [name, cleanup] of Object.entries(cleanups)) {
    it(`${name}: bytes and size are those of its JSON, and it is read again`, () => {
      const value = cleanupValue(cleanup)
      const bytes = encodeString(JSON.stringify(cleanup), 0, codecBytes.json)
      assert.strictEqual(value.size, bytes.length)
      assert.deepStrictEqual(value.bytes, bytes)
      assert.isUndefined(value.ascii)
      assert.deepStrictEqual(cleanupOf(value), cleanup)
      assert.deepStrictEqual(cleanupOf(new Value(bytes)), cleanup)
    })
  }

  it("an item that is never to be delivered again stays so if its process dies", () => {
    const base = new Collection({ name: "queue", kind: "DQueue" })
    const { backoffMillis } = redeliveryOf("queue", { redeliverAfter: Number.POSITIVE_INFINITY })
    const cells = new QueueCells(base, undefined, 10, backoffMillis)
    const cleanup = cells.cleanupFor(base.items + stampBytes(7, 0), 1)
    assert.deepStrictEqual(cleanupOf(new Value(cleanupValue(cleanup).bytes)), cleanup)
  })
})
