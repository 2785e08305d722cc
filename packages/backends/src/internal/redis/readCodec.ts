/** Encodes a read for the Lua script that runs it in Redis, and decodes the response. */
import type { Cell, Entry, ReadReply, ReadRequest, RecentKeys } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { Value } from "@weft/domain/core/values/Value"
import type { Reader, Writer } from "../shared/msgpack.ts"
import { capEnd } from "./commitCodec.ts"
import type { ScriptResponse } from "./Server.ts"
import { versionBytes } from "./scriptLayout.ts"

/** A higher limit of a range is sent as none. No store in Redis has so many keys. */
const maxLimit = 2 ** 32

export const writeRead = (to: Writer, { keys, ranges }: ReadRequest): void => {
  to.array(2).array(keys.length)
  for (const key of keys) to.text(key)
  to.array(ranges.length * 4)
  for (const { end, limit = Infinity, reverse, start } of ranges) {
    to.text(start).text(capEnd(end))
    to.number(limit > maxLimit ? -1 : limit).boolean(reverse === true)
  }
}

export const readReply = ({ rest: from, version }: ScriptResponse): ReadReply => {
  const cells = Array.from({ length: from.array() }, () => readCell(from))
  const ranges = Array.from({ length: from.array() }, () =>
    Array.from({ length: from.array() / 2 }, (): Entry => ({ key: from.text(), cell: readCell(from)! }))
  )
  return { version, cells, ranges }
}

/** Reads the end of a response: batches of commits, each commit as its version and its keys. */
export const readRecentKeys = (from: Reader): RecentKeys => {
  const commits: Array<ReadonlyArray<Key>> = []
  while (!from.isAtEnd) {
    for (let left = from.array(); left > 0; left--) {
      const keys: Array<Key> = []
      const count = from.array() - 1
      from.number()
      while (keys.length < count) keys.push(from.text())
      commits.push(keys)
    }
  }
  return commits
}

/** A stored cell: its version (float64), then the value. */
export const readCell = (from: Reader): Cell | undefined => {
  if (from.takeFalse()) return undefined
  const version = from.peekDouble()
  return { version, value: new Value(from.bytes(versionBytes)!) }
}
