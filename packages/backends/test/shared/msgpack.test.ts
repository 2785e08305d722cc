/** The read cache counts a value by its size, so a value must not keep a large response alive. */
import { assert, it } from "@effect/vitest"
import { Reader, Writer } from "../../src/internal/shared/msgpack.ts"

it("Reader.lastingBytes returns what was written, and retains at most 128 further bytes", () => {
  const skip = 8
  let views = 0
  for (const length of [0, 1, 64, 65, 247, 248, 70_000]) {
    const written = Uint8Array.from({ length: skip + length }, (_, i) => i % 251)
    const message = new Writer().bytes(written).number(7).finish()
    for (const before of [0, 1, 100, 128, 60_000]) {
      const memory = new Uint8Array(before + message.length)
      memory.set(message, before)
      const reader = new Reader(Buffer.from(memory.buffer, before))
      const bytes = reader.lastingBytes(skip)
      assert.strictEqual(Buffer.compare(bytes, written.subarray(skip)), 0)
      assert.isAtMost(bytes.buffer.byteLength, length + 128)
      assert.strictEqual(reader.number(), 7)
      if (bytes.buffer === memory.buffer) views++
    }
  }
  assert.isAbove(views, 0)
})
