/**
 * Workers relay jobs that SQL has added from the inbox to their queues. A backup pauses that relay with a cell under
 * `arrivalPauses`. The worker of a restricted user must be able to read that cell, and to delete it once it has
 * expired.
 */
import { expect, it } from "vitest"
import type { Write } from "@weft/domain/core/commits/Commit"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { arrivalPauses } from "@weft/domain/core/SystemKeys"
import { fromCounter } from "@weft/domain/core/values/Value"
import { Access } from "../../src/auth/Access.ts"

const [writer, reader] = [new Access("ada", { write: ["credits"] }), new Access("bob", { read: ["credits"] })]
const key = arrivalPauses + encodePart("backup")
const may = (access: Access, write: Write) =>
  access.forbiddenKey({ reads: [], ranges: [], writes: [write] }) === undefined

it("a user who may write can read and delete a pause, but not set one", () => {
  expect(
    writer.unreadableKey({ keys: [], ranges: [{ start: arrivalPauses, end: prefixEnd(arrivalPauses) }] })
  ).toBeUndefined()
  expect(may(writer, { _tag: "Delete", key })).toBe(true)
  expect(may(writer, { _tag: "Set", key, value: fromCounter(1) })).toBe(false)
  expect(may(reader, { _tag: "Delete", key })).toBe(false)
})
