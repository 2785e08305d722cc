/**
 * The messages of the protocol for live queries. A client has one stream of frames for each store. After each frame,
 * its results are those of one version of the store. docs/internals/LIVE.md explains the protocol.
 */
import * as Schema from "effect/Schema"
import { Name } from "../calls/sessionHeaders.ts"

/** The name under which a server offers the calls for the live queries of a store. No name in an API equals it. */
export const liveTag = (store: string): string => `live queries of ${store}`

/** The maximum number of live queries that a client may have in one store. */
export const maxLiveQueries = 10_000

/** How long a query that runs may hold back the frames of a client, in milliseconds. */
export const maxHoldMillis = 1000

const listOf = <S extends Schema.Constraint>(item: S) => Schema.Array(item).check(Schema.isMaxLength(maxLiveQueries))

/** A list of the numbers by which a client identifies its queries, or its calls that write. */
const Numbers = listOf(Schema.Int)

/** A query that a client subscribes to. `tag` is the name of the query in the API, and `payload` is JSON. */
const Wanted = Schema.Struct({
  id: Schema.Int,
  tag: Schema.String,
  payload: Schema.String,
  /**
   * Describes the client's Schemas of the query, as `signatureHeader` does for a call. It also applies to the later
   * queries in the same message that have this tag.
   */
  signature: Schema.optionalKey(Schema.String),
  /**
   * The `textHash` of a result from an earlier stream, salted by the name of this stream. If the result is still the
   * same, the server does not send it again.
   */
  has: Schema.optionalKey(Schema.String.check(Schema.isMaxLength(64)))
})
export type Wanted = typeof Wanted.Type

const common = {
  /** The random name of the stream. It is a secret, and each stream has a new one. */
  name: Name,
  added: listOf(Wanted),
  /**
   * The numbers of the client's writes that have received their response. The next frame must include their changes.
   */
  answered: Numbers
}

/** The payload by which a client opens its stream of frames. */
export const Opening = Schema.Struct({
  ...common,
  /** The version of the client's last frame, or -1. */
  minVersion: Schema.Int
})
export type Opening = typeof Opening.Type

/**
 * The payload by which a client adds queries to its open stream, removes some, or lists writes that the next frame must
 * include.
 */
export const Change = Schema.Struct({ ...common, removed: Numbers })
export type Change = typeof Change.Type

/**
 * Describes how to build a new text from an earlier one. A string is inserted as it is. Two numbers in a row are the
 * start and the end of a part of the earlier text. For example, `[0, 5, "x"]` is its first 5 characters, and then "x".
 */
export type Patch = ReadonlyArray<number | string>

/**
 * `[id, status, ...patch]` for one query. The status is 1 if its result is valid at the frame's version, and otherwise
 * 0 or `storeIsSilent`. Without a patch, the result's text is unchanged. The text is `valuePrefix` or `errorPrefix`,
 * and then JSON.
 */
export type Update = ReadonlyArray<number | string>

/** A status: the query's store does not respond, so the frame has no new result of any query in that store. */
export const storeIsSilent = -1

export const valuePrefix = "v"
export const errorPrefix = "e"

/** A frame is a tuple without field names, because these would be most of the frame for a small change. */
export const Frame = Schema.Tuple([
  Schema.Int,
  Schema.Array(Schema.Array(Schema.Union([Schema.Int, Schema.String]))),
  Schema.Array(Schema.Int)
])

/** `calls` has the numbers of the client's calls whose changes are included in this frame or an earlier one. */
export type Frame = readonly [version: number, updates: ReadonlyArray<Update>, calls: ReadonlyArray<number>]

export const applyPatch = (earlier: string, patch: Patch): string => {
  const parts: Array<string> = []
  for (let i = 0; i < patch.length; i++) {
    const part = patch[i]!
    parts.push(typeof part === "string" ? part : earlier.slice(part, Number(patch[++i])))
  }
  return parts.join("")
}

/**
 * The header in which a write names its client's stream of frames. That stream then reports when its results include
 * the write, so the client needs no second round trip to ask for that.
 */
export const liveHeader = "weft-live"

export interface LiveCall {
  readonly name: string
  readonly call: number
}

export const headerOf = ({ call, name }: LiveCall): string => `${name} ${call}`

export const liveCallOf = (header: string | undefined): LiveCall | undefined => {
  const match = header === undefined ? null : /^([\w-]{1,64}) (\d{1,15})$/.exec(header)
  return match === null ? undefined : { name: match[1]!, call: Number(match[2]) }
}
