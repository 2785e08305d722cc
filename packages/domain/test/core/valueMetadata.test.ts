/** `Envelope`, the metadata that is stored with a value: its expiry time and the number of deliveries. */
import { assert, it } from "@effect/vitest"
import * as Envelope from "../../src/core/values/ValueMetadata.ts"
import { Value } from "../../src/core/values/Value.ts"
import { encodeString } from "../../src/core/values/ValueCodec.ts"

const plain = new Value(encodeString("work", 1))

it("an expiry time and a number of deliveries are added, replaced and removed", () => {
  const timed = Envelope.withExpiry(plain, 17)
  const both = Envelope.withDeliveries(timed, 2)
  assert.deepStrictEqual([Envelope.expiryOf(both), Envelope.deliveriesOf(both)], [17, 2])
  const again = Envelope.withDeliveries(Envelope.withExpiry(both, 18), 3)
  assert.deepStrictEqual([Envelope.expiryOf(again), Envelope.deliveriesOf(again)], [18, 3])
  assert.deepStrictEqual([...Envelope.withoutMetadata(again.bytes)], [...plain.bytes])
  assert.deepStrictEqual([Envelope.isExpired(again, 17), Envelope.isExpired(again, 18)], [false, true])
})

it("reading the envelope of a value does not change it, even if its bytes are a part of a larger Buffer", () => {
  const { bytes } = Envelope.withDeliveries(Envelope.withExpiry(plain, 17), 2)
  const pool = Buffer.concat([Buffer.from([1, 2, 3]), bytes, Buffer.from([4])])
  const value = new Value(pool.subarray(3, 3 + bytes.length))
  const before = [...pool]
  assert.deepStrictEqual([...Envelope.withoutMetadata(value.bytes)], [...plain.bytes])
  assert.strictEqual(Envelope.deliveriesOf(Envelope.withDeliveries(value, 3)), 3)
  assert.deepStrictEqual([...pool], before)
})
