/**
 * Encodes a batch of commit requests for the Lua script that commits them in Redis, and decodes the replies.
 *
 * A request may have read a key that an earlier request of its batch writes. The script then needs to know whether that
 * key exists after the earlier request. This file works that out (`existsAfter`), and sends the result.
 *
 * `luaCommit.ts` is that script, and describes the payload and the replies. `scriptLayout.ts` has the codes that both
 * sides share.
 */
import type * as Commit from "@weft/domain/core/commits/Commit"
import { maxKeyBytes, prefixEnd, type Key } from "@weft/domain/core/keys/Key"
import * as Limits from "@weft/domain/core/commits/Limits"
import { tooOld } from "@weft/domain/core/commits/Apply"
import { duplicateAppend } from "@weft/domain/core/commits/Plan"
import { turnUseOf } from "@weft/domain/core/commits/Turns"
import { fromCounter, Value } from "@weft/domain/core/values/Value"
import type { Version } from "@weft/domain/core/commits/Version"
import * as Writes from "@weft/domain/core/commits/Writes"
import { sharedLength } from "../../shared/bytes.ts"
import { existsAfter } from "../../shared/existsAfter.ts"
import type { Reader, Writer } from "../../shared/msgpack.ts"
import { addSums } from "../../shared/sums.ts"
import {
  beginList,
  invalidRequest,
  noRequest,
  rangeElements,
  readElements,
  refusalCodes,
  replyKinds,
  requestElements,
  sameClient,
  versionBytes,
  writeElements,
  writeKinds
} from "./scriptLayout.ts"

/**
 * Size of the end marker, in bytes. It is the last member of the sorted set of all keys, consists of 0xff bytes and is
 * longer than any key.
 */
export const endBytes = maxKeyBytes + 1

const end = "\xff".repeat(endBytes)

/** Returns the end of a range, limited so that the range never contains the end marker. */
export const capEnd = (key: Key): Key => (key > end ? end : key)

/**
 * Encodes the payload of the commit script. The requests are one flat list, which the script reads faster than nested ones.
 * `refused[i]` is the reason why a request is not sent.
 */
export const writeBatch = (
  to: Writer,
  batch: ReadonlyArray<Commit.CommitRequest>,
  refused: ReadonlyArray<Commit.Refused | undefined>
): void => {
  let length = 0
  for (let i = 0; i < batch.length; i++) length += refused[i] === undefined ? requestLength(batch[i]!) : 1
  beginList(to, length)
  const needs = new BatchNeeds()
  for (let i = 0; i < batch.length; i++) {
    if (refused[i] === undefined) writeRequest(to, batch, batch[i]!, needs)
    else to.number(invalidRequest)
  }
  beginList(to, needs.keys.size)
  needs.keys.forEach((_, key) => to.text(key))
  to.boolean(needs.hasRanges).boolean(needs.hasTakes)
  const use = turnUseOf(batch)
  if (use === undefined) to.boolean(false)
  else to.text(use.client).number(use.endedTurns.reduce((bits, turnNumber) => bits | (1 << turnNumber), 0))
}

/** What the script needs for the requests that were encoded so far. */
class BatchNeeds {
  /** The keys that they read or write, each with the number by which the payload refers to it. */
  readonly keys = new Map<Key, number>()
  hasRanges = false
  hasTakes = false
  /** The client of the last request. */
  client: string | undefined = undefined

  numberOf(key: Key): number {
    const { keys } = this
    return keys.get(key) ?? keys.set(key, keys.size + 1).size
  }
}

/** The number of elements of a request in the flat list. The 2 is for the lengths of its ranges and of its writes. */
const requestLength = ({ ranges, reads, writes }: Commit.CommitRequest): number =>
  requestElements + readElements * reads.length + rangeElements * ranges.length + writesLength(writes) + 2

const writesLength = (writes: ReadonlyArray<Commit.Write>): number => {
  let length = 0
  for (let i = 0; i < writes.length; i++) length += writeElements[writes[i]!._tag]
  return length
}

const writeRequest = (
  to: Writer,
  batch: ReadonlyArray<Commit.CommitRequest>,
  request: Commit.CommitRequest,
  needs: BatchNeeds
): void => {
  const { id, ranges, reads, writes } = request
  if (id === undefined) to.boolean(false)
  else if (id.client === needs.client) to.number(sameClient)
  else to.text(id.client)
  needs.client = id?.client
  to.number(id?.sequence ?? 0).number(request.resolvedBelow)
  to.number(request.base).number(request.atMillis)
  to.boolean(request.seal === true).boolean(request.turn !== undefined)
  to.number(reads.length * readElements)
  for (let i = 0; i < reads.length; i++) {
    const { after, key, version } = reads[i]!
    to.number(needs.numberOf(key))
    if (after === undefined) to.number(version).number(noRequest)
    else to.number(existsAfter(batch[after]!, key)).number(after)
  }
  to.number(ranges.length * rangeElements)
  needs.hasRanges ||= ranges.length > 0
  for (let i = 0; i < ranges.length; i++) writeRange(to, batch, ranges[i]!)
  to.number(writesLength(writes))
  for (let i = 0; i < writes.length; i++) writeWrite(to, writes[i]!, needs)
}

const writeRange = (to: Writer, batch: ReadonlyArray<Commit.CommitRequest>, range: Commit.RangeCheck): void => {
  const { after, entries, start, version } = range
  const rangeEnd = capEnd(range.end)
  to.text(start).text(rangeEnd).number(sharedLength(start, rangeEnd))
  to.number(version).number(after ?? noRequest)
  if (entries === undefined) to.boolean(false)
  else {
    to.array(entries.length * 2)
    for (const entry of entries) to.text(entry.key).number(entry.version)
  }
  const writers: Array<number> = []
  if (after !== undefined) {
    for (let k = 0; k <= after; k++) if (Writes.mayWriteIn(batch[k]!, start, range.end)) writers.push(k)
  }
  to.array(writers.length)
  for (const writer of writers) to.number(writer)
}

const writeWrite = (to: Writer, write: Commit.Write, needs: BatchNeeds): void => {
  switch (write._tag) {
    case "Set":
      to.number(writeKinds.Set).number(needs.numberOf(write.key)).value(write.value)
      break
    case "Delete":
      to.number(writeKinds.Delete).number(needs.numberOf(write.key))
      break
    case "DeleteRange": {
      const rangeEnd = capEnd(write.end)
      needs.hasRanges = true
      to.number(writeKinds.DeleteRange).text(write.start).text(rangeEnd).number(sharedLength(write.start, rangeEnd))
      break
    }
    case "Add":
      to.number(writeKinds.Add).number(needs.numberOf(write.key)).number(write.delta)
      break
    case "Count":
      to.number(writeKinds.Count).number(needs.numberOf(write.key)).number(write.delta).number(write.length)
      break
    case "Append":
      to.number(writeKinds.Append).text(write.prefix).number(write.index).text(write.suffix).value(write.value)
      break
    case "Take":
      needs.hasTakes = true
      to.number(writeKinds.Take).text(write.from).text(prefixEnd(write.from)).number(write.limit).text(write.suffix)
      if (write.to === undefined) to.boolean(false)
      else to.text(write.to)
  }
}

/** What replies contain besides the script's results. */
interface ReplyContext {
  readonly limits: Limits.Limits
  readonly versionWatermark: Version
}

/** Decodes the script's replies to `batch`. */
export const readReplies = (
  from: Reader,
  batch: ReadonlyArray<Commit.CommitRequest>,
  refused: ReadonlyArray<Commit.Refused | undefined>,
  context: ReplyContext
): ReadonlyArray<Commit.Reply> => {
  from.array()
  const replies = batch.map((request, i): Commit.Reply => {
    if (from.isNumber) return { _tag: "Committed", version: from.number() }
    if (from.takeFalse()) return refused[i]!
    from.array()
    switch (from.number()) {
      case replyKinds.conflict:
        return readConflict(from, request)
      case replyKinds.tooOld:
        return tooOld(context.versionWatermark, from.number())
      case replyKinds.taken:
        return readTaken(from)
      default:
        return readRefusal(from, context.limits)
    }
  })
  const sums: Array<number> = []
  for (let left = from.array(); left > 0; left--) sums.push(from.number())
  return addSums(replies, sums)
}

const readTaken = (from: Reader): Commit.Committed => {
  const version = from.number()
  const taken: Array<Array<Commit.Entry>> = []
  for (let takes = from.array(); takes > 0; takes--) {
    const moved: Array<Commit.Entry> = []
    for (let left = from.array(); left > 0; left -= 2)
      moved.push({ key: from.text(), cell: { value: new Value(from.bytes(versionBytes)!), version } })
    taken.push(moved)
  }
  return { _tag: "Committed", version, taken }
}

const readConflict = (from: Reader, request: Commit.CommitRequest): Commit.Conflict => {
  const version = from.number()
  const keys = Array.from({ length: from.array() / 3 }, () => ({
    key: request.reads[from.number()]!.key,
    expected: from.number(),
    actual: from.number()
  }))
  const ranges = Array.from({ length: from.array() }, () => {
    const range = request.ranges[from.number()]!
    return { start: range.start, end: range.end, expected: range.version }
  })
  const dependsOn = from.number()
  const conflict: Commit.Conflict = { _tag: "Conflict", keys, ranges, version }
  return dependsOn === noRequest ? conflict : { ...conflict, dependsOn }
}

/** A value that is not a counter. Adding to it makes `Writes.add` build the refusal that the other stores give. */
const nonCounterValue = new Value(new Uint8Array(3))

const readRefusal = (from: Reader, limits: Limits.Limits): Commit.Refused | Commit.Conflict => {
  const reason = from.number()
  const key = from.text()
  switch (reason) {
    case refusalCodes.notCounter:
      return Writes.add(nonCounterValue, 0, key) as Commit.Refused
    case refusalCodes.overflow:
      return Writes.add(fromCounter(from.number()), from.number(), key) as Commit.Refused
    case refusalCodes.deleteRangeKeys:
      return Limits.exceeded("deleteRangeKeys", limits, from.number(), key)
    case refusalCodes.keyBytes:
      return Limits.exceeded("keyBytes", limits, from.number(), key)
    case refusalCodes.takenKey:
      return { _tag: "Conflict", keys: [], ranges: [], version: from.number(), takenKey: key }
    default:
      return duplicateAppend(key, from.number())
  }
}
