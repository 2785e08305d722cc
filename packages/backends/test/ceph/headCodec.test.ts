/** The bytes of a row in the log of a store in Ceph. */
import { expect, it } from "vitest"
import { decodeRow, encodeRow, randomTag } from "../../src/internal/ceph/headCodec.ts"

const row = { tag: randomTag(), version: 7, body: Buffer.from([1, 2, 3]) }

it("a row reads back as it was written", () => {
  const previous = randomTag()
  expect(decodeRow(2, encodeRow({ ...row, previous }))).toEqual({ ...row, previous, seq: 2 })
})

it("the first row of a store keeps its tag, although no row is before it", () => {
  const previous = "\0".repeat(row.tag.length)
  expect(decodeRow(1, encodeRow({ ...row, previous: "" }))).toEqual({ ...row, previous, seq: 1 })
})
