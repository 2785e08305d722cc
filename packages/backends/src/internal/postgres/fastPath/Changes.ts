/**
 * Works out the changes of a simple batch from the read cache, as the arguments of `commit_changes`. Pure.
 *
 * It repeats a part of `core/commits/Apply.ts`. `test/postgres/fastPath.laws.test.ts` compares the two.
 */
import type { ReadCache } from "@weft/domain/BackendKit"
import type { Cell, CommitRequest, ReadCheck, RecentKeys, Reply, Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { epochOf, type Version } from "@weft/domain/core/commits/Version"
import { totalOf } from "@weft/domain/core/commits/Writes"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import type { Value } from "@weft/domain/core/values/Value"
import { arrayText, bytesOf } from "../columns.ts"

/** For each change of a counter: the index of the change, that of the counter, and all that the batch has added so far. */
export const additionFields = ["change", "counter", "sum"] as const

/** The names and types of the arguments that describe the changes. */
export const changeParameters = Object.entries({
  client_name: "bytea",
  commit_sequences: "bigint[]",
  commit_times: "float8[]",
  resolved_below: "bigint",
  min_base: "bigint",
  change_keys: "bytea[]",
  change_versions: "bigint[]",
  old_versions: "bigint[]",
  old_values: "bytea[]",
  new_values: "bytea[]",
  last_changes: "int[]",
  assumed_keys: "bytea[]",
  assumed_versions: "bigint[]",
  counter_count: "int",
  additions: "bigint[]"
})

/** No sum is unsafe while a counter, and all that its batch adds to counters, are each below this. */
export const maxCounter = 2 ** 52

/** The log needs each overwritten value. Above so many bytes, it costs more to send one than to let the server find it. */
const maxOldValueBytes = 4096

/** What a process knows of its store, at the version of the cache. */
export interface Knowledge {
  readonly cache: Pick<ReadCache, "cell" | "version">
  /** Returns a key such that the store has none from `start` up to it. */
  readonly frontOf: (start: Key) => Key
}

export interface Changes {
  /** The arguments of `commit_changes` that `changeParameters` names. */
  readonly params: ReadonlyArray<unknown>
  /** The keys that each request changes. */
  readonly keys: RecentKeys
}

/**
 * Returns `undefined` unless the batch is *simple*:
 * - Its requests have consecutive ids of one client. Each changes a cell, and none has a conflict in the cache.
 * - They read only cached keys, and no range. They set, delete, add, count, or take from an empty range.
 * - None reads or writes a key that was written before in the batch, except to add to it again.
 *
 * Cost: O(batch).
 */
export const changesOf = (
  batch: ReadonlyArray<CommitRequest>,
  limits: Limits.Limits,
  knowledge: Knowledge
): Changes | undefined => {
  if (!hasConsecutiveIds(batch, limits)) return undefined
  const list = new ChangeList(knowledge)
  const isSimple = batch.every((request, i) => list.request(request) && Limits.check(limits, request, i) === undefined)
  if (!isSimple || list.writesInEmptyRange()) return undefined
  return { params: list.params(batch, limits), keys: list.keysByRequest }
}

/** The replies to a simple batch that has brought the store to `version`. */
export const repliesOf = (batch: ReadonlyArray<CommitRequest>, version: Version): ReadonlyArray<Reply> =>
  batch.map(({ writes }, i): Reply => {
    const reply = { _tag: "Committed", version: version - batch.length + 1 + i } as const
    const takes = writes.filter(({ _tag }) => _tag === "Take")
    return takes.length === 0 ? reply : { ...reply, taken: takes.map(() => []) }
  })

/** Also false if the store may forget one of their outcomes at once. */
const hasConsecutiveIds = (batch: ReadonlyArray<CommitRequest>, limits: Limits.Limits): boolean => {
  const first = batch[0]?.id
  if (first === undefined) return false
  const watermark = watermarkOf(batch, limits)
  if (!Number.isSafeInteger(watermark) || watermark > first.sequence) return false
  return batch.every(({ id }, i) => id?.client === first.client && id.sequence === first.sequence + i)
}

/** After the batch, the store may forget the outcomes of its client below this sequence. */
const watermarkOf = (batch: ReadonlyArray<CommitRequest>, limits: Limits.Limits): number =>
  batch.reduce(
    (max, { resolvedBelow }) => Math.max(max, resolvedBelow),
    batch[0]!.id!.sequence + batch.length - limits.outcomesPerClient
  )

interface Counter {
  /** Its place among the counters. */
  readonly index: number
  sum: number
  lastChange: number
}

/** Collects the changes of a batch. Each method that adds to it returns whether the batch is still simple. */
class ChangeList {
  readonly keysByRequest: Array<Array<Key>> = []
  private readonly knowledge: Knowledge
  private readonly cached: Version
  /** That of the current request, if no other process has committed since `cached`. */
  private version: Version
  // By change, as the log has them. The server fills in the values of counters.
  private readonly keys: Array<Uint8Array> = []
  private readonly versions: Array<Version> = []
  private readonly oldVersions: Array<Version> = []
  private readonly oldValues: Array<Uint8Array | null> = []
  private readonly newValues: Array<Uint8Array | null> = []
  /** The change of each key that is set or deleted. Indexes count from 1, as in SQL. */
  private readonly written = new Map<Key, number>()
  private readonly counters = new Map<Key, Counter>()
  private readonly additions: Array<number> = []
  private totalAdded = 0
  // What the server has to check: the versions of keys, and the starts and ends of ranges.
  private readonly assumed = new Map<Key, Version>()
  private readonly emptyRanges = new Map<Key, Key>()

  constructor(knowledge: Knowledge) {
    this.knowledge = knowledge
    this.version = this.cached = knowledge.cache.version()
  }

  request({ base, ranges, reads, seal, writes }: CommitRequest): boolean {
    const { cached } = this
    if (seal === true || ranges.length > 0) return false
    if (!(Number.isSafeInteger(base) && base >= 0 && base <= cached && epochOf(base) === epochOf(cached))) return false
    this.version++
    const changed: Array<Key> = []
    this.keysByRequest.push(changed)
    return reads.every((read) => this.read(read)) && writes.every((_, i) => this.write(writes, i)) && changed.length > 0
  }

  /** Whether a take may find a cell that the batch has written. */
  writesInEmptyRange(): boolean {
    for (const [start, end] of this.emptyRanges)
      if (this.keysByRequest.some((keys) => keys.some((key) => start <= key && key < end))) return true
    return false
  }

  params(batch: ReadonlyArray<CommitRequest>, limits: Limits.Limits): ReadonlyArray<unknown> {
    const { assumed, counters, emptyRanges } = this
    const lastChanges = [...this.written.values()]
    const assumedKeys = Array.from(assumed.keys(), bytesOf)
    for (const [key, { lastChange }] of counters) {
      assumedKeys.push(bytesOf(key))
      lastChanges.push(lastChange)
    }
    for (const [start, end] of emptyRanges) assumedKeys.push(bytesOf(start), bytesOf(end))
    const minBase = batch.reduce((min, { base }) => Math.min(min, base), Infinity)
    return [
      bytesOf(batch[0]!.id!.client),
      arrayText(batch.map(({ id }) => id!.sequence)),
      arrayText(batch.map(({ atMillis }) => atMillis)),
      String(watermarkOf(batch, limits)),
      String(minBase),
      this.keys,
      arrayText(this.versions),
      arrayText(this.oldVersions),
      this.oldValues,
      this.newValues,
      arrayText(lastChanges),
      assumedKeys,
      arrayText([...assumed.values()]),
      counters.size,
      arrayText(this.additions)
    ]
  }

  private read({ after, key, version }: ReadCheck): boolean {
    const cell = this.knowledge.cache.cell(key)
    this.assumed.set(key, version)
    return after === undefined && !this.isChanged(key) && cell !== "unknown" && (cell?.version ?? 0) === version
  }

  private write(writes: ReadonlyArray<Write>, index: number): boolean {
    const write = writes[index]!
    switch (write._tag) {
      case "Set":
        return this.put(write.key, write.value)
      case "Delete":
        return this.put(write.key, undefined)
      case "Add":
        return this.add(write.key, write.delta)
      case "Count": {
        // The writes that it counts come next, and say what they assume of their keys.
        const delta = totalOf(writes, index, (key) => typeof this.knowledge.cache.cell(key) !== "object")
        return delta === 0 || this.add(write.key, delta)
      }
      case "Take":
        return this.takeNothing(write.from)
      default:
        return false
    }
  }

  private put(key: Key, value: Value | undefined): boolean {
    if (this.isChanged(key)) return false
    const cached = this.knowledge.cache.cell(key)
    // A key that the cache has never seen is usually new, such as that of a job.
    const before = cached === "unknown" ? undefined : cached
    if (before === undefined ? value === undefined : before.value.size > maxOldValueBytes) return false
    this.written.set(key, this.change(key, before, value))
    this.assumed.set(key, before?.version ?? 0)
    return true
  }

  /** Other processes add to the same counters all the time. So it assumes nothing of them, and the server reads them. */
  private add(key: Key, delta: number): boolean {
    let counter = this.counters.get(key)
    if (counter === undefined)
      this.counters.set(key, (counter = { index: this.counters.size + 1, sum: 0, lastChange: 0 }))
    if (this.written.has(key) || this.versions[counter.lastChange - 1] === this.version) return false
    counter.sum += delta
    counter.lastChange = this.change(key, undefined, undefined)
    this.additions.push(counter.lastChange, counter.index, counter.sum)
    this.totalAdded += Math.abs(delta)
    return this.totalAdded < maxCounter
  }

  private takeNothing(prefix: Key): boolean {
    if (this.emptyRanges.has(prefix)) return true
    const end = prefixEnd(prefix)
    this.emptyRanges.set(prefix, end)
    return this.knowledge.frontOf(prefix) >= end
  }

  private isChanged(key: Key): boolean {
    return this.written.has(key) || this.counters.has(key)
  }

  /** Returns the index of the new change. */
  private change(key: Key, before: Cell | undefined, value: Value | undefined): number {
    this.keysByRequest.at(-1)!.push(key)
    this.versions.push(this.version)
    this.oldVersions.push(before?.version ?? 0)
    this.oldValues.push(before?.value.bytes ?? null)
    this.newValues.push(value?.bytes ?? null)
    return this.keys.push(bytesOf(key))
  }
}
