/**
 * Encodes a batch of commit requests for the procedure `commit_batch`, and decodes its replies. Pure.
 *
 * The *program* is a list of numbers: for each request its `requestFields`, then its reads, ranges and writes. Indexes
 * count from 1, as in SQL, and 0 means none.
 *
 * The program has no bytes. It names the key of a cell by its index in the argument `keys`, and values and the bounds
 * of ranges by their index in `blobs`. `sql/commitSql.ts` reads the program by the same lists of fields.
 */
import { tooOld } from "@weft/domain/core/commits/Apply"
import type {
  CommitRequest,
  Conflict,
  Entry,
  RangeCheck,
  Refused,
  Reply,
  Write
} from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { duplicateAppend } from "@weft/domain/core/commits/Plan"
import * as Writes from "@weft/domain/core/commits/Writes"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { fromCounter, Value } from "@weft/domain/core/values/Value"
import { existsAfter } from "../shared/existsAfter.ts"
import { addSums } from "../shared/sums.ts"
import { arrayText, asParam, bytesOf, keyOf, valueOf } from "./columns.ts"
import type { Front } from "./Fronts.ts"
import type { LargeValues } from "./largeValues.ts"

export type Columns = ReadonlyArray<readonly [name: string, type: string]>

/** The first arguments of each function that commits. */
export const commitParameters: Columns = Object.entries({
  namespace: "text",
  seen: "bigint",
  seen_location: "text",
  cached: "bigint",
  cached_channels: "bytea[]",
  value_channels: "bytea[]",
  turn_client: "bytea",
  ended_turns: "bigint[]",
  settings: "bigint[]",
  large_references: "bytea[]",
  large_values: "bytea[]"
})

/** The further arguments of `commit_batch`. */
export const batchParameters: Columns = Object.entries({
  keys: "bytea[]",
  blobs: "bytea[]",
  program: "bigint[]",
  times: "float8[]"
})

/** The result of each function that commits. */
export const commitResults: Columns = Object.entries({
  store_version: "float8",
  lowest_base: "float8",
  replies: "float8[]",
  sums: "float8[]",
  missed_keys: "bytea[]",
  missed_versions: "float8[]",
  value_keys: "bytea[]",
  value_versions: "float8[]",
  missed_values: "bytea[]",
  change_keys: "bytea[]",
  change_versions: "float8[]",
  taken_requests: "int[]",
  taken_writes: "int[]",
  taken_keys: "bytea[]",
  taken_values: "bytea[]",
  has_listeners: "boolean",
  seconds: "float8"
})

/** The last argument of each procedure that commits: whether it runs within a transaction of the user. */
export const isUsersParameter = ["is_users", "boolean"] as const

/** Returns the SQL that declares the arguments and results of a function. */
export const declared = (parameters: Columns, results: Columns): string =>
  [...parameters.map((each) => each.join(" ")), ...results.map((each) => `out ${each.join(" ")}`)].join(",\n  ")

/** The limits in the argument `settings`, in their order. */
export const settingFields = [
  "outcomesPerClient",
  "clients",
  "recentCommits",
  "recentBytes",
  "deleteRangeKeys",
  "keyBytes",
  "recentMillis",
  "certainCommits"
] as const

/**
 * The first numbers of a request. The last three count its reads, ranges and writes. A request that the process has
 * refused has only the `length` 1. A *seal* is a request that only fixes the outcome of its id as rejected.
 */
export const requestFields = [
  "length",
  "client",
  "sequence",
  "resolvedBelow",
  "base",
  "isSeal",
  "obeysTurns",
  "reads",
  "ranges",
  "writes"
] as const

/**
 * The numbers of a read. If the request has read the write of an earlier request of this batch, `after` is the number
 * of that request, and `version` is the result of `existsAfter`. Otherwise `after` is 0.
 */
export const readFields = ["keyIndex", "version", "after"] as const

/**
 * The numbers of a checked range. A list of `writers` numbers follows: the requests up to `after` that may write in the
 * range.
 */
export const rangeFields = ["start", "end", "version", "after", "entries", "entryCount", "writers"] as const

/** The numbers of a write. `writeOperands` says what they mean for each kind. */
export const writeFields = ["kind", "key", "value", "amount", "end", "suffix", "front", "frontVersion"] as const

/** A `Set` or a `Delete` has only this many of `writeFields`. */
export const shortWriteLength = 3

export const writeKinds = { Set: 0, Delete: 1, Add: 2, Count: 3, Append: 4, DeleteRange: 5, Take: 6 } as const

/**
 * Each reply is encoded as numbers. The first is one of these codes, and is followed by:
 * - `committed`, `repeated` (committed by an earlier copy), `tooOld`: the version
 * - `conflict`: the version, the request that it depends on, a count, and for each failed check its index (negative for a
 *   range), the expected version and the actual one
 * - any other: the index of the refused write, and one or two numbers for the message
 */
export const replyKinds = {
  committed: 0,
  conflict: 1,
  tooOld: 2,
  noCounter: 3,
  unsafeSum: 4,
  tooManyKeys: 5,
  duplicateAppend: 6,
  longKey: 7,
  repeated: 8,
  takenKey: 9
} as const

/** Returns the SQL for each field of a record that begins at `array[start]`. A comment in it names the field. */
export const field = <Name extends string>(array: string, start: string, names: ReadonlyArray<Name>) =>
  // `fromEntries` loses the type of the names.
  Object.fromEntries(
    names.map((name, i) => [name, `${array}[${start}${i > 0 ? ` + ${i}` : ""} /* ${name} */]`])
  ) as Record<Name, string>

/**
 * Replaces a version that is not a whole number by -1, which matches no version. Otherwise the server could not parse
 * the argument, and the other requests of the batch would fail, too.
 */
export const safeVersion = (version: number): number => (Number.isSafeInteger(version) ? version : -1)

type Operands =
  | readonly [key: number, value: number]
  | readonly [key: number, value: number, amount: number, end: number, suffix: number, front: number, version: number]

class BatchWriter {
  readonly keyIndexes = new Map<Key, number>()
  readonly blobs: Array<Uint8Array> = []
  readonly program: Array<number> = []
  private readonly blobIndexes = new Map<string, number>()
  private readonly batch: ReadonlyArray<CommitRequest>
  private readonly frontOf: (start: Key) => Front
  private readonly large: LargeValues

  constructor(batch: ReadonlyArray<CommitRequest>, frontOf: (start: Key) => Front, large: LargeValues) {
    this.large = large
    this.batch = batch
    this.frontOf = frontOf
  }

  request({ base, id, ranges, reads, resolvedBelow, seal, turn, writes }: CommitRequest): void {
    const { program } = this
    const start = program.length
    program.push(0, id === undefined ? 0 : this.text(id.client), id?.sequence ?? 0)
    program.push(safeVersion(resolvedBelow), safeVersion(base))
    // A seal has only `isSeal` set, and no reads, ranges or writes.
    if (seal === true) program.push(1, 0, 0, 0, 0)
    else {
      program.push(0, turn === undefined ? 0 : 1, reads.length, ranges.length, writes.length)
      for (const { after, key, version } of reads) {
        if (after === undefined) program.push(this.keyIndex(key), safeVersion(version), 0)
        else program.push(this.keyIndex(key), existsAfter(this.batch[after]!, key), after + 1)
      }
      for (const range of ranges) this.range(range)
      writes.forEach((write, i) => program.push(writeKinds[write._tag], ...this.writeOperands(write, writes, i)))
    }
    program[start] = program.length - start
  }

  private range({ after = -1, end, entries, start, version }: RangeCheck): void {
    const writers: Array<number> = []
    for (let i = 0; i <= after; i++) if (Writes.mayWriteIn(this.batch[i]!, start, end)) writers.push(i + 1)
    this.program.push(this.text(start), this.text(end), safeVersion(version), after + 1)
    this.program.push(entries === undefined ? 0 : this.blobs.push(encodeEntries(entries)), entries?.length ?? 0)
    this.program.push(writers.length, ...writers)
  }

  private writeOperands(write: Write, writes: ReadonlyArray<Write>, index: number): Operands {
    switch (write._tag) {
      case "Set":
        return [this.keyIndex(write.key), this.value(write.value)]
      case "Delete":
        return [this.keyIndex(write.key), 0]
      case "Add":
        return [this.keyIndex(write.key), 0, write.delta, 0, 0, 0, 0]
      case "Count": {
        let counted = 0
        // Calls `totalOf` only to count how many of the following writes this `Count` looks at.
        Writes.totalOf(writes, index, () => ++counted > 0)
        return [this.keyIndex(write.key), counted, write.delta, 0, 0, 0, 0]
      }
      case "Append":
        return [this.text(write.prefix), this.value(write.value, true), write.index, 0, this.text(write.suffix), 0, 0]
      case "DeleteRange":
        return [this.text(write.start), 0, 0, this.text(write.end), 0, 0, 0]
      case "Take": {
        const { from, limit, suffix } = write
        const [to, end] = [write.to === undefined ? 0 : this.text(write.to), this.text(prefixEnd(from))]
        const front = this.frontOf(from)
        return [this.text(from), to, limit, end, this.text(suffix), this.text(front.key), front.version]
      }
    }
  }

  private value(value: Value, isAppended = false): number {
    return this.blobs.push(this.large.store(value, isAppended))
  }

  private keyIndex(key: Key): number {
    return this.keyIndexes.get(key) ?? this.keyIndexes.set(key, this.keyIndexes.size + 1).size
  }

  private text(text: string): number {
    let index = this.blobIndexes.get(text)
    if (index === undefined) this.blobIndexes.set(text, (index = this.blobs.push(bytesOf(text))))
    return index
  }
}

/** For each entry: the length of its key (u32), the key, and the version (float64). */
export const encodeEntries = (entries: NonNullable<RangeCheck["entries"]>): Uint8Array => {
  const bytes = Buffer.allocUnsafe(entries.reduce((sum, { key }) => sum + 12 + key.length, 0))
  let at = 0
  for (const { key, version } of entries) {
    at = bytes.writeUInt32BE(key.length, at)
    at = bytes.writeDoubleBE(version, at + bytes.write(key, at, "latin1"))
  }
  return asParam(bytes)
}

/**
 * Returns the arguments that `batchParameters` names. `refused[i]` is the reason why a request is not sent.
 * `frontOf` returns the front of a range (`Fronts.ts`).
 */
export const encodeBatch = (
  batch: ReadonlyArray<CommitRequest>,
  refused: ReadonlyArray<Refused | undefined>,
  frontOf: (start: Key) => Front,
  large: LargeValues
): ReadonlyArray<unknown> => {
  const to = new BatchWriter(batch, frontOf, large)
  batch.forEach((request, i) => (refused[i] === undefined ? to.request(request) : to.program.push(1)))
  const times = batch.map(({ atMillis }) => atMillis)
  return [Array.from(to.keyIndexes.keys(), bytesOf), to.blobs, arrayText(to.program), arrayText(times)]
}

/** The part of `commitResults` that has the replies. The `taken` arrays have an element for each cell. */
export interface RepliesRow {
  readonly store_version: number
  readonly lowest_base: number
  /** Null if each request was committed at a version of its own. */
  readonly replies: ReadonlyArray<number> | null
  /** As `addSums` takes them. */
  readonly sums: ReadonlyArray<number> | null
  readonly taken_requests: ReadonlyArray<number> | null
  readonly taken_writes: ReadonlyArray<number> | null
  readonly taken_keys: ReadonlyArray<Uint8Array> | null
  readonly taken_values: ReadonlyArray<Uint8Array> | null
}

/** Returns the reply to each request of `batch`. */
export const decodeReplies = (
  row: RepliesRow,
  batch: ReadonlyArray<CommitRequest>,
  refused: ReadonlyArray<Refused | undefined>,
  limits: Limits.Limits
): ReadonlyArray<Reply> => {
  const { replies, store_version: version } = row
  const taken = takenIndexesOf(row)
  const committed = (i: number, at: number) => readCommitted(row, batch[i]!, taken?.get(i + 1), at)
  let at = 0
  const next = (): number => replies![at++]!
  const decoded = batch.map((request, i): Reply => {
    if (replies === null) return committed(i, version - batch.length + 1 + i)
    if (refused[i] !== undefined) return refused[i]
    const kind = next()
    if (kind === replyKinds.repeated) return { _tag: "Committed", version: next() }
    if (kind === replyKinds.committed) return committed(i, next())
    if (kind === replyKinds.conflict) return readConflict(next, request)
    if (kind === replyKinds.tooOld) return tooOld(row.lowest_base, next())
    return readRefusal(kind, request.writes[next() - 1]!, next, row, limits)
  })
  return addSums(decoded, row.sums ?? [])
}

/** By the number of a request: where the `taken` arrays have its cells. */
const takenIndexesOf = ({ taken_requests: requests }: RepliesRow): ReadonlyMap<number, ReadonlyArray<number>> | null =>
  requests && Map.groupBy(requests.keys(), (i) => requests[i]!)

const readCommitted = (
  row: RepliesRow,
  { writes }: CommitRequest,
  cells: ReadonlyArray<number> | undefined,
  version: number
): Reply => {
  if (!writes.some(({ _tag }) => _tag === "Take")) return { _tag: "Committed", version }
  const taken = new Map<number, Array<Entry>>()
  writes.forEach(({ _tag }, i) => _tag === "Take" && taken.set(i + 1, []))
  for (const i of cells ?? []) {
    const entry = { key: keyOf(row.taken_keys![i]!), cell: { value: valueOf(row.taken_values![i]!), version } }
    taken.get(row.taken_writes![i]!)!.push(entry)
  }
  return { _tag: "Committed", version, taken: [...taken.values()] }
}

const readConflict = (next: () => number, request: CommitRequest): Conflict => {
  const [version, dependsOn] = [next(), next() - 1]
  const keys: Array<Conflict["keys"][number]> = []
  const ranges: Array<Conflict["ranges"][number]> = []
  for (let left = next(); left > 0; left--) {
    const [index, expected, actual] = [next(), next(), next()]
    if (index > 0) keys.push({ key: request.reads[index - 1]!.key, expected, actual })
    else {
      const range = request.ranges[-index - 1]!
      ranges.push({ start: range.start, end: range.end, expected: range.version })
    }
  }
  const conflict: Conflict = { _tag: "Conflict", keys, ranges, version }
  return dependsOn < 0 ? conflict : { ...conflict, dependsOn }
}

/** A value that is not a counter. Adding to it makes `Writes.add` build the refusal that the other stores give. */
const nonCounterValue = new Value(new Uint8Array(3))

const readRefusal = (kind: number, write: Write, next: () => number, row: RepliesRow, limits: Limits.Limits): Reply => {
  const amount = next()
  if (kind === replyKinds.takenKey && "key" in write)
    return { _tag: "Conflict", keys: [], ranges: [], version: row.store_version, takenKey: write.key }
  switch (write._tag) {
    case "DeleteRange":
      return Limits.exceeded("deleteRangeKeys", limits, amount, write.start)
    case "Append":
      return duplicateAppend(write.prefix, write.index)
    case "Take":
      return Limits.exceeded("keyBytes", limits, amount, keyOf(row.taken_keys![next() - 1]!))
    default: {
      const [value, delta] = kind === replyKinds.noCounter ? [nonCounterValue, 0] : [fromCounter(amount), next()]
      // The server has found that this addition fails.
      return Writes.add(value, delta, write.key) as Refused
    }
  }
}
