/**
 * Names the codes and positions that the Lua scripts of a Redis store share with each other and with the codecs. The
 * scripts interpolate them, so the server sees plain numbers, and a name costs no time.
 */
import type { Writer } from "../../shared/msgpack.ts"

/** Returns the Lua expression for each field of a list, such as `c[3]` for the third name. */
const fieldsOf = <const Name extends string>(
  expression: (index: number, name: Name) => string,
  names: ReadonlyArray<Name>
): Readonly<Record<Name, string>> =>
  Object.fromEntries(names.map((name, i) => [name, expression(i, name)])) as Record<Name, string>

/** The first values in the argument of all scripts, as `Server.ts` writes them. `luaOpen.ts` explains them. */
export const argument = fieldsOf(
  (_, name) => `asked_${name}`,
  ["deadline", "server", "history", "seenVersion", "opens", "isFull", "cacheVersion"]
)

/** Hexadecimal digits in the name of a server, which is the beginning of its `master_replid`, and of a history. */
export const nameDigits = 12

/** The state of a store, as it is in the hash `meta`. `luaOpen.ts` explains the fields. */
export const meta = fieldsOf(
  (_, name) => `meta_${name}`,
  [
    "format",
    "hashes",
    "server",
    "history",
    "place",
    "version",
    "versionWatermark",
    "kept",
    "expiring",
    "bytes",
    "uses",
    "clients",
    "usedReserve",
    "unpublished",
    "priorityVersion",
    "tickets"
  ]
)

/** How Lua's `struct` packs the first six of these fields: two bytes, two names, a string, and a float64. */
export const metaStructUpToVersion = `>BBc${nameDigits}c${nameDigits}sd`

/** The same for all fields. Each further one is a float64. */
export const metaStruct = metaStructUpToVersion + "d".repeat(Object.keys(meta).length - 6)

/** What the commit script knows of a client, in the local `c`. `luaClients.ts` explains the fields. */
export const client = fieldsOf(
  (i) => `c[${i + 1}]`,
  ["stored", "base", "sequenceWatermark", "versionWatermark", "codes", "start", "first", "last", "lastUse", "isNew"]
)

/**
 * A client's ticket in the turn queue, in the local `t`. `argument` is that of its call, or `false` once it has the
 * turn. `endMillis` is the end of its wait or its turn. `publish` is the command that sends its response to its
 * `channel`.
 */
export const ticket = fieldsOf(
  (i) => `t[${i + 1}]`,
  ["client", "number", "keys", "endMillis", "argument", "publish", "channel", "turnNumber"]
)

/** Number of elements of a request before its reads. */
export const requestElements = 8

/** Stands for the client of a request if the request before it has the same. */
export const sameClient = 1

/** The check of a range, which begins at `BATCH[r]`. `luaRanges.ts` explains the fields. */
export const range = fieldsOf(
  (i) => `BATCH[r + ${i}]`,
  ["start", "end", "commonBytes", "version", "after", "entries", "writers"]
)

export const rangeElements = Object.keys(range).length

/** Stands in a batch for a request that the client has found invalid. */
export const invalidRequest = 0

/** Stands for the index of a request where a read or a conflict depends on none. */
export const noRequest = -1

/** A read is the number of its key, the expected version, and the index of the request that it depends on. */
export const readElements = 3

/** The first element of a write. */
export const writeKinds = { Set: 1, Delete: 2, DeleteRange: 3, Add: 4, Append: 5, Take: 6, Count: 7 } as const

/** Number of elements of each kind of write. */
export const writeElements = { Set: 3, Delete: 2, DeleteRange: 4, Add: 3, Append: 5, Take: 6, Count: 4 } as const

/** The first element of a script's response. `luaOpen.ts` explains them. */
export const status = { done: 0, late: 1, closed: 2 } as const

/** The first element of the reply to a request, unless the reply is only a version. */
export const replyKinds = { conflict: 1, tooOld: 2, refused: 3, taken: 4 } as const

/** The second element of a reply of the kind `refused`. */
export const refusals = {
  notCounter: 1,
  overflow: 2,
  deleteRangeKeys: 3,
  duplicateAppend: 4,
  keyBytes: 5,
  takenKey: 6
} as const

/** A stored cell is its version as a float64, and then its value. */
export const versionBytes = 8

/** A commit in the stream `changes` has version, client, sequence and time, and then key, before and after of each change. */
export const recordHeader = 4
export const changeElements = 3

/** The maximum number of values that one command gets from `unpack`, which fails at 8,000. */
export const maxUnpacked = 4000

/**
 * The maximum length of a list that is sent inline (see `beginList`). Lua can unpack fewer than 8,000 values at a time,
 * and a call has up to three long lists.
 */
export const maxInlineElements = 2000

/**
 * Begins a list in the argument of a script. The caller then writes its elements. A short list is sent *inline*: its
 * length, and then its elements as separate values. Only a long list is a MessagePack array, because Redis decodes an
 * array slowly, into a table that it has to grow again and again.
 */
export const beginList = (to: Writer, length: number): void => {
  to.number(length)
  if (length > maxInlineElements) to.array(length)
}

/** Returns Lua that takes the next list of the argument. It sets three locals: the elements are `list[offset + 1]` to `list[last]`. */
export const nextList = (list: string, offset: string, last: string): string => `
local ${list}, ${offset}, ${last} = VALUES, nextValue, nextValue + VALUES[nextValue]
if ${last} - ${offset} <= ${maxInlineElements} then nextValue = ${last} + 1
else ${list}, ${offset}, ${last}, nextValue = VALUES[nextValue + 1], 0, VALUES[nextValue], nextValue + 2 end`

/** Growing a table is slow. In a constructor, this reserves room for this many further elements. */
export const room = (elements: number): string => Array(elements).fill("nil").join(", ")

/** An empty table with room for a few keys. */
export const smallMap = "{ _ = nil, _ = nil, _ = nil }"

/** Returns Lua for the digits of a version. '%.0f' is slow, and '%d' has only 32 bits on some servers. */
export const digitsOf = (version: string): string =>
  `format('%d%09d', ((${version}) - (${version}) % 1e9) / 1e9, (${version}) % 1e9)`

/** Bytes as escapes in a string of Lua. */
export const luaBytes = (bytes: string): string => Array.from(bytes, (byte) => `\\${byte.charCodeAt(0)}`).join("")

/** Returns Lua that runs a command on a key and the values of a list, in parts that `unpack` can take. */
export const callInParts = (command: string, key: string, list: string): string =>
  `for j = 1, #${list}, ${maxUnpacked} do call('${command}', ${key}, unpack(${list}, j, j + ${maxUnpacked} > #${list} and #${list} or j + ${maxUnpacked - 1})) end`
