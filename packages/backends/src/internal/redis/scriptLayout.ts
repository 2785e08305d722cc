/**
 * Names the codes and positions that the Lua scripts share with each other and with the codecs. The scripts interpolate
 * them, so the server sees plain numbers, and a name costs no time.
 */

/** Returns the Lua expression for each field of a list, such as `meta[3]` for the third name. */
const fieldsOf = <const Name extends string>(
  expression: (index: number) => string,
  names: ReadonlyArray<Name>
): Readonly<Record<Name, string>> =>
  Object.fromEntries(names.map((name, i) => [name, expression(i)])) as Record<Name, string>

/** The argument of both scripts, as `Server.ts` writes it. `luaOpen.ts` explains the fields. */
export const argument = fieldsOf(
  (i) => `ARGUMENT[${i + 1}]`,
  ["deadline", "server", "history", "seenVersion", "newHistory", "payload", "cacheVersion", "cacheChannels", "isFull"]
)

/** The state of a store, as `luaWrite.ts` writes it to the key `meta`. `luaOpen.ts` explains the fields. */
export const meta = fieldsOf(
  (i) => `meta[${i + 1}]`,
  [
    "server",
    "history",
    "version",
    "versionWatermark",
    "kept",
    "uses",
    "halfVersion",
    "bytes",
    "latestClient",
    "usedReserve",
    "format",
    "unpublished"
  ]
)

/** The beginning of a batch. `luaCommit.ts` explains the fields. The requests follow. */
export const batch = fieldsOf(
  (i) => `BATCH[${i + 1}]`,
  [
    "outcomesPerClient",
    "clients",
    "recentCommits",
    "recentBytes",
    "deleteRangeKeys",
    "stampType",
    "endBytes",
    "keyBytes",
    "requestCount"
  ]
)

/** The beginning of the request at `BATCH[position]`. Its reads follow. */
export const request = fieldsOf(
  (i) => (i === 0 ? "BATCH[position]" : `BATCH[position + ${i}]`),
  ["client", "sequence", "resolvedBelow", "base", "atMillis", "isSeal", "readElements"]
)

/** The check of a range, in the local `r`. `luaRanges.ts` explains the fields. */
export const range = fieldsOf(
  (i) => `r[${i + 1}]`,
  ["start", "end", "commonBytes", "version", "after", "entries", "writers"]
)

/** Stands in a batch for a request that the client has found invalid. */
export const invalidRequest = 0

/** Stands for the index of a request where a read or a conflict depends on none. */
export const noRequest = -1

/** A read is its key, the expected version, and the index of the request that it depends on. */
export const readElements = 3

/** The first element of a write. */
export const writeKinds = { Set: 1, Delete: 2, DeleteRange: 3, Add: 4, Append: 5, Take: 6, Count: 7 } as const

/** Number of elements of each kind of write. */
export const writeElements = { Set: 3, Delete: 2, DeleteRange: 4, Add: 3, Append: 5, Take: 7, Count: 4 } as const

/** The first element of a script's response. `luaOpen.ts` explains them. */
export const status = { done: 0, late: 1, closed: 2 } as const

/** The first element of the reply to a request, unless the reply is only a version. */
export const replyKinds = { conflict: 1, tooOld: 2, refused: 3, taken: 4 } as const

/** The second element of a reply of the kind `refused`. */
export const refusals = { notCounter: 1, overflow: 2, deleteRangeKeys: 3, duplicateAppend: 4, keyBytes: 5 } as const

/** A stored cell is its version as a float64, and then its value. */
export const versionBytes = 8

/** The record of a client is two watermarks, and then a mark for each sequence. All are float64. */
export const clientHeaderBytes = 16
export const markBytes = 8

/** Most values that one command gets from `unpack`, which fails at 8,000. */
export const maxUnpacked = 4000
