/**
 * A reminder asks for the expired values of a collection (its subject) to be deleted. The server does that with full
 * permissions, so a user may set reminders only for collections that the user may write.
 */
import { expect, it } from "vitest"
import type { Write } from "@weft/domain/core/commits/Commit"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { termKey } from "@weft/domain/core/locks/CoordinationCells"
import { keyOf } from "@weft/domain/core/ReminderCells"
import { jsonValue } from "@weft/domain/core/values/JsonValue"
import { entryValue } from "@weft/domain/internal"
import { Access } from "../../src/auth/Access.ts"

const access = new Access("ada", { read: ["theirs"], write: ["mine"] })
const isAllowed = (write: Write) => access.forbiddenKey({ reads: [], ranges: [], writes: [write] }) === undefined
const maySet = (subject: string, value = entryValue) => isAllowed({ _tag: "Set", key: keyOf(1, subject), value })

it("a user only sets small reminders, for the collections that it may write", () => {
  const mine = encode(["mine"])
  expect(maySet(mine)).toBe(true)
  for (const other of [encode(["theirs"]), encode(["mine", 1]), termKey("mine"), ""]) expect(maySet(other)).toBe(false)
  expect(maySet(mine, jsonValue(["x".repeat(100)]))).toBe(false)
  expect(isAllowed({ _tag: "Delete", key: keyOf(1, mine) })).toBe(false)
  expect(access.mayRead(keyOf(1, encode(["secret"])))).toBe(false)
})
