/**
 * The limits of a store, such as the longest key and the largest request. Checks a request against them before anything
 * is read or written.
 *
 * The check depends only on the request, so every store and replica refuses the same requests. The id of a refused
 * request is not recorded.
 */
import type { CommitId, CommitRequest, Refused, Take, Write } from "./Commit.ts"
import * as LogAge from "./LogAge.ts"
import { sizeOf as sizeOfWrite } from "./Writes.ts"
import type { Key } from "../keys/Key.ts"
import { stampLength } from "../keys/KeyCodec.ts"
import { formatEntry } from "../keys/KeyDecode.ts"

/**
 * Exceeding a limit fails with `StoreError` (`LimitExceeded`), and nothing is written. A backend may have different
 * defaults: see `Capabilities.limits`.
 */
export interface Limits {
  /** Bytes of one encoded key, including the prefix of its collection. Default: 4,096. */
  readonly keyBytes: number
  /** Bytes of one encoded value. Default: 16 MiB. */
  readonly valueBytes: number
  /** Bytes of all keys and values in one request. Default: 64 MiB. */
  readonly requestBytes: number
  /** Writes in one request. Default: 100,000. */
  readonly requestWrites: number
  /** Requests in one batch. Default: 4,096. */
  readonly batchRequests: number
  /** Keys that one `DeleteRange` may remove. Default: 20,000. */
  readonly deleteRangeKeys: number
  /** Recorded outcomes per client, counted back from its highest sequence. Default: 4,096. */
  readonly outcomesPerClient: number
  /** Client ids with recorded outcomes. Default: 10,000, or 1,000 for a tenant on Redis. */
  readonly clients: number
  /** Commits kept for `changes`, for checks of ranges, and for reads at older versions. Default: 16,384. */
  readonly recentCommits: number
  /** The option `logRetention`, in milliseconds. `Number.MAX_SAFE_INTEGER` means no limit. */
  readonly recentMillis: number
}

/** The default limits of a store. */
export const defaults: Limits = {
  keyBytes: 4096,
  valueBytes: 16 * 1024 * 1024,
  requestBytes: 64 * 1024 * 1024,
  requestWrites: 100_000,
  batchRequests: 4096,
  deleteRangeKeys: 20_000,
  outcomesPerClient: 4096,
  clients: 10_000,
  recentCommits: 16_384,
  recentMillis: LogAge.unlimited
}

/**
 * Returns the default limits with those in `given` replaced. Throws `RangeError` if a limit is not a safe integer of at
 * least 1.
 */
export const make = (given: Partial<Limits> = {}): Limits => {
  const limits = { ...defaults, ...given }
  for (const [name, limit] of Object.entries(limits)) {
    if (!(Number.isSafeInteger(limit) && limit >= 1))
      throw new RangeError(`The limit ${name} must be a whole number of at least 1, not ${limit}`)
  }
  return limits
}

/**
 * How many arrays and objects a value may have inside each other. `1` has the depth 0, and `{ a: [1] }` has 2. Codecs
 * are recursive, so without this limit the size of the stack would decide who can read a value.
 */
export const maxValueDepth = 256

/** Longest client id, in latin1 characters. */
export const maxClientIdBytes = 255

/** Highest `index` of an append. */
export const maxAppendIndex = 0xffff

/** The takes of one request stop when they have moved this many cells. */
export const maxTakenKeys = 1024

/** The takes of one request also stop before their new keys and values would exceed this many bytes: 1 MiB. */
export const maxTakenBytes = 1024 * 1024

const refused = (reason: Refused["reason"], message: string, key?: Key): Refused =>
  key === undefined ? { _tag: "Refused", reason, message } : { _tag: "Refused", reason, message, key }

const invalid = (message: string, key?: Key): Refused => refused("InvalidInput", message, key)

/** The advice in the error for each limit. A limit without an entry gets "Split the transaction". */
const advice: Partial<Record<keyof Limits, string>> = {
  keyBytes: "Use a shorter key",
  valueBytes: "Store a smaller value",
  deleteRangeKeys: "Remove fewer keys at a time (`clear` does so outside a transaction)"
}

/** Refuses a request that exceeds `limit`. */
export const exceeded = (limit: keyof Limits, limits: Limits, actual: number, key?: Key): Refused => ({
  ...refused(
    "LimitExceeded",
    `${key === undefined ? "The request" : formatEntry(key)} exceeds the limit ${limit}: ${actual} instead of at most ${limits[limit]}. ` +
      `Nothing was written. ${advice[limit] ?? "Split the transaction"}, or raise the limit`,
    key
  ),
  exceeded: { limit, max: limits[limit], actual }
})

/**
 * Returns why a request is invalid, or `undefined`. `index` is its position in the batch. Cost: O(reads + ranges +
 * writes).
 */
export const check = (limits: Limits, request: CommitRequest, index: number): Refused | undefined => {
  const { id, reads, ranges, writes } = request
  if (writes.length > limits.requestWrites) return exceeded("requestWrites", limits, writes.length)
  let bytes = 0
  for (let i = 0; i < writes.length; i++) {
    const size = sizeOf(limits, writes[i]!)
    if (typeof size !== "number") return size
    bytes += size
  }
  for (let i = 0; i < reads.length; i++) {
    const { after, key } = reads[i]!
    if (key.length > limits.keyBytes) return exceeded("keyBytes", limits, key.length, key)
    if (after !== undefined && !isEarlier(after, index))
      return invalid(`A read depends on request ${after}, which is not before request ${index} of its batch`, key)
    bytes += key.length
  }
  for (let i = 0; i < ranges.length; i++) {
    const range = ranges[i]!
    if (range.after !== undefined && !isEarlier(range.after, index))
      return invalid(
        `A range depends on request ${range.after}, which is not before request ${index} of its batch`,
        range.start
      )
    bytes += range.start.length + range.end.length
  }
  if (bytes > limits.requestBytes) return exceeded("requestBytes", limits, bytes)
  if (id === undefined) {
    if (writes.length > 0 || request.seal === true)
      return invalid("A request that writes or seals needs an id, so that it takes effect at most once")
  } else if (!isValidId(id)) {
    return invalid(
      `("${id.client.slice(0, maxClientIdBytes)}", ${id.sequence}) is not a valid id. It needs a client id ` +
        `(1 to ${maxClientIdBytes} bytes) and a sequence of at least 0`
    )
  } else if (id.sequence < request.resolvedBelow) {
    return invalid(
      `Sequence ${id.sequence} is below resolvedBelow (${request.resolvedBelow}), so its outcome is already known`
    )
  }
  return undefined
}

const isValidId = ({ sequence, client }: CommitId): boolean =>
  Number.isSafeInteger(sequence) && sequence >= 0 && client.length > 0 && client.length <= maxClientIdBytes

/** Whether `after` names a request before the one at `index`. */
export const isEarlier = (after: number, index: number): boolean =>
  Number.isInteger(after) && after >= 0 && after < index

/** Returns the bytes of one write, or why it is refused. */
const sizeOf = (limits: Limits, write: Write): number | Refused => {
  switch (write._tag) {
    case "Set":
      return sizeOfCell(limits, write.key, write.key.length, write.value.size)
    case "Add":
    case "Count":
      if (write._tag === "Count" && !(Number.isSafeInteger(write.length) && write.length >= 0))
        return invalid(`The length of a count must be a whole number, not ${write.length}`, write.key)
      if (!Number.isSafeInteger(write.delta))
        return invalid(`${write.delta} cannot be added to a counter, because it is not a safe integer`, write.key)
      // 11 bytes is the size of a counter's value.
      return sizeOfCell(limits, write.key, write.key.length, 11)
    case "Delete":
      return sizeOfCell(limits, write.key, write.key.length, 0)
    case "DeleteRange":
      return write.start.length + write.end.length
    case "Append":
      if (!(Number.isInteger(write.index) && write.index >= 0 && write.index <= maxAppendIndex)) {
        return invalid(
          `The index of an append must be an integer from 0 to ${maxAppendIndex}, not ${write.index}`,
          write.prefix
        )
      }
      return sizeOfCell(limits, write.prefix, write.prefix.length + stampLength + write.suffix.length, write.value.size)
    case "Take":
      return checkTake(limits, write) ?? sizeOfWrite(write)
    default:
      return invalid(
        `This store does not support writes of the kind "${(write as { readonly _tag: string })._tag}". Upgrade the store`
      )
  }
}

const checkTake = (limits: Limits, { from, limit, suffix, to }: Take): Refused | undefined => {
  if (!(Number.isSafeInteger(limit) && limit >= 1))
    return invalid(`The limit of a take must be a whole number of at least 1, not ${limit}`, from)
  if (from.length > limits.keyBytes) return exceeded("keyBytes", limits, from.length, from)
  if (to === undefined) return undefined
  if (from.startsWith(to) || to.startsWith(from))
    return invalid("A take must move cells out of their prefix, but one of its prefixes starts with the other", from)
  const keyBytes = to.length + suffix.length
  return keyBytes > limits.keyBytes ? exceeded("keyBytes", limits, keyBytes, to) : undefined
}

const sizeOfCell = (limits: Limits, key: Key, keyBytes: number, valueBytes: number): number | Refused => {
  if (keyBytes > limits.keyBytes) return exceeded("keyBytes", limits, keyBytes, key)
  if (valueBytes > limits.valueBytes) return exceeded("valueBytes", limits, valueBytes, key)
  return keyBytes + valueBytes
}
