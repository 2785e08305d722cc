/** The encoding of a row in the Ceph store's log. Each row has a random `tag`, and the tag of the `previous` row. */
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
