/**
 * Encodes a batch of commit requests for the log of a Raft cluster, and decodes it again, for `StoreMachine.ts`. The
 * format is MessagePack without field names, so each reader must mirror its writer. Pure.
 */
import type { CommitRequest, RangeCheck, ReadCheck, Write } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import type { Reader, Writer } from "../shared/msgpack.ts"

/** `undefined` is written as `false`. */
const writeOptional = (to: Writer, number: number | undefined): void =>
  void (number === undefined ? to.boolean(false) : to.number(number))

const readOptional = (from: Reader): number | undefined => (from.takeFalse() ? undefined : from.number())

const readMany = <A>(from: Reader, one: (from: Reader) => A): ReadonlyArray<A> => {
  const all: Array<A> = []
  for (let count = from.array(); count > 0; count--) all.push(one(from))
  return all
}

/** `durability` is left out. The log decides what a commit survives. */
export const writeRequests = (to: Writer, requests: ReadonlyArray<CommitRequest>): void => {
  to.array(requests.length)
  for (const request of requests) {
    const { id } = request
    writeOptional(to, id?.sequence)
    if (id !== undefined) to.text(id.client)
    to.number(request.resolvedBelow).number(request.base).number(request.atMillis)
    to.number(request.seal === true ? 1 : 0)
    to.array(request.reads.length)
    for (const read of request.reads) {
      to.text(read.key).number(read.version)
      writeOptional(to, read.after)
    }
    to.array(request.ranges.length)
    for (const range of request.ranges) writeRange(to, range)
    to.array(request.writes.length)
    for (const write of request.writes) writeWrite(to, write)
  }
}

export const readRequests = (from: Reader): ReadonlyArray<CommitRequest> => readMany(from, readRequest)

const readRequest = (from: Reader): CommitRequest => {
  const sequence = readOptional(from)
  const id = sequence === undefined ? undefined : { client: from.text(), sequence }
  const resolvedBelow = from.number()
  const base = from.number()
  const atMillis = from.number()
  const seal = from.number() === 1 ? true : undefined
  const reads = readMany(from, readRead)
  const ranges = readMany(from, readRange)
  return { id, resolvedBelow, base, atMillis, seal, reads, ranges, writes: readMany(from, readWrite) }
}

const readRead = (from: Reader): ReadCheck => ({
  key: from.text(),
  version: from.number(),
  after: readOptional(from)
})

const writeRange = (to: Writer, { after, end, entries, start, version }: RangeCheck): void => {
  to.text(start).text(end).number(version)
  writeOptional(to, after)
  if (entries === undefined) return void to.boolean(false)
  to.array(entries.length)
  for (const entry of entries) to.text(entry.key).number(entry.version)
}

const readRange = (from: Reader): RangeCheck => ({
  start: from.text(),
  end: from.text(),
  version: from.number(),
  after: readOptional(from),
  entries: from.takeFalse() ? undefined : readMany(from, () => ({ key: from.text(), version: from.number() }))
})

/** The position in this list is the number in the log. Add new kinds at the end. */
const kinds: ReadonlyArray<Write["_tag"]> = ["Set", "Delete", "DeleteRange", "Add", "Append", "Take", "Count"]

/** Whether a write can be encoded. Callers may have a newer kind. */
export const isKnown = ({ _tag }: Write): boolean => kinds.includes(_tag)

const writeWrite = (to: Writer, write: Write): void => {
  to.number(kinds.indexOf(write._tag))
  switch (write._tag) {
    case "Set":
      return void to.text(write.key).value(write.value)
    case "Delete":
      return void to.text(write.key)
    case "DeleteRange":
      return void to.text(write.start).text(write.end)
    case "Add":
      return void to.text(write.key).number(write.delta)
    case "Count":
      return void to.text(write.key).number(write.delta).number(write.length)
    case "Append":
      return void to.text(write.prefix).number(write.index).text(write.suffix).value(write.value)
    case "Take":
      to.text(write.from).number(write.limit).text(write.suffix)
      return void (write.to === undefined ? to.boolean(false) : to.text(write.to))
  }
}

const readWrite = (from: Reader): Write => {
  const _tag = kinds[from.number()]
  switch (_tag) {
    case "Set":
      return { _tag, key: from.text(), value: readValue(from) }
    case "Delete":
      return { _tag, key: from.text() }
    case "DeleteRange":
      return { _tag, start: from.text(), end: from.text() }
    case "Add":
      return { _tag, key: from.text(), delta: from.number() }
    case "Count":
      return { _tag, key: from.text(), delta: from.number(), length: from.number() }
    case "Append":
      return { _tag, prefix: from.text(), index: from.number(), suffix: from.text(), value: readValue(from) }
    case "Take":
      return {
        _tag,
        from: from.text(),
        limit: from.number(),
        suffix: from.text(),
        to: from.takeFalse() ? undefined : from.text()
      }
    default:
      throw new RangeError("a command has an unknown kind of write. Start a newer Weft")
  }
}

const readValue = (from: Reader): Value => new Value(from.bytes() ?? new Uint8Array(0))
