/**
 * To advance its snapshot, an attempt checks the changes in the channels that it has read. If that set missed a later
 * read, the attempt could see two versions.
 */
import { expect, it } from "vitest"
import { Journal } from "../../../src/core/commits/Journal.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { Fetched } from "../../../src/stm/reads/Fetched.ts"

const [a, b, c, written] = [encodePart("a"), encodePart("b"), encodePart("c"), encodePart("written")]
const keyIn = (collection: string) => collection + encodePart(true) + encodePart(1)
const allOf = (collection: string) => ({ start: collection, end: prefixEnd(collection) })

it("Journal.readChannels includes reads that were added after its first call", () => {
  const journal = new Journal()
  journal.addRead(keyIn(a), undefined)
  expect([...journal.readChannels()]).toEqual([a])
  journal.addRead(keyIn(b), undefined)
  journal.addRange({ ...allOf(c), entries: [] })
  journal.delete(keyIn(written))
  expect([...journal.readChannels()]).toEqual([a, b, c])
})

it("Fetched.channels includes replies that were added after its first use", () => {
  const fetched = new Fetched()
  const reply = { version: 1, cells: [undefined], ranges: [[]] }
  const origin = { version: 1, position: 0, wasAwaited: false }
  fetched.add({ keys: [keyIn(a)], ranges: [] }, reply, 0, 0, origin)
  expect([...fetched.channels]).toEqual([a])
  fetched.add({ keys: [keyIn(b)], ranges: [allOf(c)] }, reply, 0, 0, origin)
  expect([...fetched.channels].sort()).toEqual([a, b, c])
})
