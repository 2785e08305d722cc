/**
 * Lists the changes of a simple batch, as the arguments of the procedure `commit_changes`. That procedure is the *fast
 * path* of a commit, which `PostgresStore.ts` tries before the general `commit_batch`. Pure.
 *
 * In a simple batch, a request depends on others only for the values that they set. All requests commit or none does,
 * so the server can check and store them together.
 * `test/postgres/fastPath.laws.test.ts` compares the result with that of `core/commits/Apply.ts`.
 */
import type { ReadCache } from "@weft/domain/unstable"
import type { Add, CommitRequest, Count, RangeCheck, ReadCheck, Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { mayWriteIn, totalOf } from "@weft/domain/core/commits/Writes"
import type { Key } from "@weft/domain/core/keys/Key"
import type { Value } from "@weft/domain/core/values/Value"
import { arrayText, bytesOf } from "../columns.ts"
import { encodeEntries, safeVersion } from "../commitCodec.ts"
import type { Front } from "../Fronts.ts"
import type { LargeValues } from "../largeValues.ts"
import { noTakes, takeParameters, Takes } from "./Takes.ts"

/**
 * The numbers that describe a change of a counter: the index of the change, the index of the previous change of the
 * same counter (or 0), the amount, and whether it is an `Add` (1) or a `Count` (0). A key that is set again has such
 * numbers, too, of which only the first two count.
 */
export const additionFields = ["change", "previous", "delta", "isAdd"] as const

/**
 * What the arguments `named_keys` and `assumed_versions` have for each range that was read. `entries` is null if the
 * range was sent without them, and `marker` is `assumptions.range`.
 */
export const checkedKeyFields = ["start", "end", "entries"] as const
export const checkedNumberFields = ["marker", "version", "entryCount"] as const

/** A simple batch reads at most this many ranges, because each is compared with the writes before it. */
const maxRanges = 256

/** The names and types of the arguments that describe the changes. */
export const changeParameters = Object.entries({
  client_name: "bytea",
  commit_sequences: "bigint[]",
  commit_times: "float8[]",
  resolved_below: "bigint",
  min_base: "bigint",
  max_base: "bigint",
  // The key of each change, then the keys that are only read, and then the ranges. A key is named only at its first
  // change.
  named_keys: "bytea[]",
  assumed_versions: "bigint[]",
  change_requests: "int[]",
  new_values: "bytea[]",
  additions: "bigint[]",
  ...takeParameters
})

/**
 * Values of `assumed_versions` besides a real version: the key must be absent, must be present, or is not checked.
 * `setBefore` is not checked either. Before revision 2 the procedure can't set a key twice, and this makes it give up.
 * `range` does the same before revision 3, which can't check ranges.
 */
export const assumptions = { absent: 0, present: -1, nothing: -2, setBefore: -3, range: -4 } as const

/** What a process has cached of its store. The server validates each assumption that is based on it. */
export interface Knowledge {
  readonly cache: Pick<ReadCache, "cell">
  readonly frontOf: (start: Key) => Front
}

/**
 * Returns the arguments that `changeParameters` names, or `undefined` unless the batch is *simple*:
 * - Its requests have consecutive ids of one client. Each sets, deletes or adds at least one key, and the read cache
 *   shows no conflict for any.
 * - They only set, delete, add, count and take.
 * - None has read a range in which an earlier request may write, unless it has read on top of that request.
 * - None reads or writes a key that was written before in the batch, except to add to it again, or to read or set what
 *   an earlier request has set.
 * - None uses a key that may be the source or the target of a take.
 *
 * Cost: O(batch) for the batch, and again for each range.
 */
export const changesOf = (
  batch: ReadonlyArray<CommitRequest>,
  limits: Limits.Limits,
  knowledge: Knowledge,
  large: LargeValues
): ReadonlyArray<unknown> | undefined => {
  if (!hasConsecutiveIds(batch, limits)) return undefined
  if (!areRangesSimple(batch)) return undefined
  const list = new ChangeList(knowledge)
  const isSimple = batch.every((request, i) => Limits.check(limits, request, i) === undefined && list.request(request))
  if (!isSimple || list.conflictsWithTakes()) return undefined
  const bases = batch.map(({ base }) => base)
  return [
    bytesOf(batch[0]!.id!.client),
    arrayText(batch.map(({ id }) => id!.sequence)),
    arrayText(batch.map(({ atMillis }) => atMillis)),
    String(watermarkOf(batch, limits)),
    String(bases.reduce((a, b) => Math.min(a, b))),
    String(bases.reduce((a, b) => Math.max(a, b))),
    ...list.params(large)
  ]
}

/**
 * Whether the requests have consecutive ids of one client. Also false if the store may evict one of their outcomes
 * immediately.
 */
const hasConsecutiveIds = (batch: ReadonlyArray<CommitRequest>, limits: Limits.Limits): boolean => {
  const first = batch[0]?.id
  if (first === undefined) return false
  const watermark = watermarkOf(batch, limits)
  if (!Number.isSafeInteger(watermark) || watermark > first.sequence) return false
  return batch.every(({ id }, i) => id?.client === first.client && id.sequence === first.sequence + i)
}

/** Returns the sequence number below which the store may evict the outcomes of this client after the batch. */
const watermarkOf = (batch: ReadonlyArray<CommitRequest>, limits: Limits.Limits): number =>
  batch.reduce(
    (max, { resolvedBelow }) => Math.max(max, resolvedBelow),
    batch[0]!.id!.sequence + batch.length - limits.outcomesPerClient
  )

/** Whether the ranges of a batch need only be checked against the store as it was before the batch. */
const areRangesSimple = (batch: ReadonlyArray<CommitRequest>): boolean =>
  batch.reduce((sum, { ranges }) => sum + ranges.length, 0) <= maxRanges &&
  batch.every(({ ranges }, i) =>
    ranges.every(
      ({ after = -1, end, start }) => !batch.slice(after + 1, i).some((each) => mayWriteIn(each, start, end))
    )
  )

const isVersion = (version: number): boolean => Number.isSafeInteger(version) && version >= 0

/** Collects the changes of a batch. Each method that adds to it returns whether the batch is still simple. */
class ChangeList {
  private readonly knowledge: Knowledge
  /** The number of the current request. Numbers and indexes count from 1, as in SQL. */
  private requestNumber = 0
  // These three arrays have an element for each change. A counter has no value here: the server computes it.
  private readonly keys: Array<Key | undefined> = []
  private readonly requests: Array<number> = []
  private readonly values: Array<Value | undefined> = []
  /** The last change of each key that is set or deleted. */
  private readonly written = new Map<Key, number>()
  /** The last change of each counter. */
  private readonly counters = new Map<Key, number>()
  private readonly additions: Array<number> = []
  private readonly ranges: Array<RangeCheck> = []
  private takes: Takes | undefined = undefined
  /** What the server has to check: a version, or one of `assumptions`. */
  private readonly assumed = new Map<Key, number>()

  constructor(knowledge: Knowledge) {
    this.knowledge = knowledge
  }

  request({ base, ranges, reads, seal, writes }: CommitRequest): boolean {
    if (seal === true || !isVersion(base)) return false
    this.ranges.push(...ranges)
    this.requestNumber++
    const isSimple = reads.every((read) => this.read(read)) && writes.every((_, i) => this.write(writes, i))
    // The request must also have made at least one change, so that it gets a version of its own.
    return isSimple && this.requests.at(-1) === this.requestNumber
  }

  /**
   * Whether the takes may touch each other's keys, or a key that the batch names. If a named key is assumed to be
   * present, it does no harm that a take could move a cell to it: the server gives up if a take would overwrite a cell.
   */
  conflictsWithTakes(): boolean {
    const { assumed, takes } = this
    if (takes === undefined) return false
    const mayBeAbsent = (key: Key) => (assumed.get(key) ?? assumptions.absent) === assumptions.absent
    return takes.overlap() || takes.meet(this.namedKeys(), mayBeAbsent)
  }

  params(large: LargeValues): ReadonlyArray<unknown> {
    const { assumed } = this
    const named = this.namedKeys()
    const assumptionOf = (key: Key | undefined, i: number) =>
      key !== undefined ? assumed.get(key) : this.values[i] && assumptions.setBefore
    const keys = named.map((key) => (key === undefined ? null : bytesOf(key)))
    const versions = named.map((key, i) => assumptionOf(key, i) ?? assumptions.nothing)
    for (const { end, entries, start, version } of this.ranges) {
      keys.push(bytesOf(start), bytesOf(end), entries === undefined ? null : encodeEntries(entries))
      versions.push(assumptions.range, safeVersion(version), entries?.length ?? 0)
    }
    return [
      keys,
      arrayText(versions),
      arrayText(this.requests),
      this.values.map((value) => (value === undefined ? null : large.store(value))),
      arrayText(this.additions),
      ...(this.takes?.params(this.knowledge.frontOf) ?? noTakes)
    ]
  }

  private namedKeys(): ReadonlyArray<Key | undefined> {
    const named = [...this.keys]
    for (const key of this.assumed.keys()) if (!this.isChanged(key)) named.push(key)
    return named
  }

  private read({ after, key, version }: ReadCheck): boolean {
    if (after !== undefined) return this.setterOf(key) === after + 1
    const cell = this.knowledge.cache.cell(key)
    const known = this.assumed.get(key) ?? (cell === "unknown" ? version : (cell?.version ?? 0))
    this.assumed.set(key, version)
    return !this.isChanged(key) && known === version && isVersion(version)
  }

  private write(writes: ReadonlyArray<Write>, index: number): boolean {
    const write = writes[index]!
    switch (write._tag) {
      case "Set":
        return this.put(write.key, write.value)
      case "Delete":
        return this.put(write.key, undefined)
      case "Add":
        return this.add(write, write.delta)
      case "Count": {
        const delta = totalOf(writes, index, (key) => this.assumeAbsent(key, write))
        return delta === 0 || this.add(write, delta)
      }
      case "Take":
        return (this.takes ??= new Takes()).add(write, this.requestNumber, index + 1)
      default:
        return false
    }
  }

  /**
   * A `Count` changes a counter by its `delta`, plus the number of absent keys among the writes that follow it. This
   * guesses whether one of these keys is absent, and lets the server check the guess. If the cache knows nothing of the
   * key, the guess is that it is new, unless the `Count` is for deletions (`delta` is negative).
   */
  private assumeAbsent(key: Key, { delta }: Count): boolean {
    if (this.written.has(key)) return false
    if (!this.assumed.has(key)) {
      const cell = this.knowledge.cache.cell(key)
      const isAbsent = cell === "unknown" ? delta >= 0 : cell === undefined
      this.assumed.set(key, isAbsent ? assumptions.absent : assumptions.present)
    }
    return this.assumed.get(key) === assumptions.absent
  }

  private put(key: Key, value: Value | undefined): boolean {
    const previous = this.written.get(key)
    const maySetAgain = value !== undefined && (this.setterOf(key) ?? Infinity) < this.requestNumber
    if (this.isChanged(key) && !maySetAgain) return false
    const change = this.change(previous === undefined ? key : undefined, value)
    this.written.set(key, change)
    if (previous !== undefined) this.additions.push(change, previous, 0, 0)
    return true
  }

  /** The number of the request that has made the last change of a key, if that change has set it. */
  private setterOf(key: Key): number | undefined {
    const change = this.written.get(key)
    return change && this.values[change - 1] && this.requests[change - 1]
  }

  private add({ _tag, key }: Add | Count, delta: number): boolean {
    const previous = this.counters.get(key) ?? 0
    // The batch is not simple if it also sets or deletes the counter, or if one request adds to it twice.
    if (this.written.has(key) || this.requests[previous - 1] === this.requestNumber) return false
    const change = this.change(previous === 0 ? key : undefined, undefined)
    this.counters.set(key, change)
    this.additions.push(change, previous, delta, _tag === "Add" ? 1 : 0)
    return true
  }

  private isChanged(key: Key): boolean {
    return this.written.has(key) || this.counters.has(key)
  }

  /** Returns the index of the new change. */
  private change(key: Key | undefined, value: Value | undefined): number {
    this.requests.push(this.requestNumber)
    this.values.push(value)
    return this.keys.push(key)
  }
}
