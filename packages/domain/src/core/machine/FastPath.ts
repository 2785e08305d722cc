/**
 * A faster way to commit common requests to a store in memory. It applies the rules of `core/commits/Apply.ts` directly
 * to the state of the store, without a copy. If you change a rule, change it in both files. A test compares them on
 * random histories.
 *
 * A request qualifies if each of its writes has a different key, it deletes no range, takes nothing, and none of its
 * range checks depends on another request of the batch.
 */
import type { Append, CommitRequest, Conflict, Count, RangeCheck, Refused, Reply, Write } from "../commits/Commit.ts"
import * as Apply from "../commits/Apply.ts"
import type { Cells, StoredCell } from "./Cells.ts"
import type { Key } from "../keys/Key.ts"
import { stampLength } from "../keys/KeyCodec.ts"
import * as Limits from "../commits/Limits.ts"
import { forgotten, type Outcomes } from "./Outcomes.ts"
import { type Changes, changeWidth, type RecentCommits } from "./RecentCommits.ts"
import { fromCounter, toCounter, type Value } from "../values/Value.ts"
import * as Version from "../commits/Version.ts"
import { pushed } from "../pushed.ts"
import * as Writes from "../commits/Writes.ts"

/** The state of a store, as far as the fast path needs it. The class `Machine` has these fields. */
interface Machine extends Apply.View {
  version: Version.Version
  readonly cells: Cells
  readonly outcomes: Outcomes
  readonly recent: RecentCommits
}

/** Up to this many writes are compared pairwise. */
const maxComparedWrites = 16

/** Whether a request qualifies for the fast path. */
export const isSimple = ({ ranges, writes }: CommitRequest): boolean => {
  for (let i = 0; i < ranges.length; i++) if (ranges[i]!.after !== undefined) return false
  if (writes.length > maxComparedWrites) return isSimpleBulk(writes)
  for (let i = 0; i < writes.length; i++) {
    const write = writes[i]!
    if (write._tag === "DeleteRange" || write._tag === "Take") return false
    for (let j = 0; j < i; j++) if (mayHaveSameKey(writes[j]!, write)) return false
  }
  return true
}

/** With many writes, the keys must differ and none may be an append. */
const isSimpleBulk = (writes: ReadonlyArray<Write>): boolean => {
  // Exits early for a worker's commit, which deletes its jobs and then ends with a take. Collecting those keys would be
  // wasted work.
  if (writes.at(-1)!._tag === "Take") return false
  const keys = new Set<Key>()
  for (const write of writes) {
    if (write._tag === "Append" || write._tag === "DeleteRange" || write._tag === "Take") return false
    keys.add(write.key)
  }
  return keys.size === writes.length
}

/** Whether two writes may have the same key. The stamp of an append is not known yet. */
const mayHaveSameKey = (a: Write, b: Write): boolean => {
  if (a._tag === "DeleteRange" || b._tag === "DeleteRange" || a._tag === "Take" || b._tag === "Take") return true
  if (a._tag !== "Append") return b._tag === "Append" ? mayBeKeyOf(a.key, b) : a.key === b.key
  if (b._tag !== "Append") return mayBeKeyOf(b.key, a)
  if (a.prefix.length !== b.prefix.length)
    return a.prefix.length + a.suffix.length === b.prefix.length + b.suffix.length
  return a.index === b.index && a.prefix === b.prefix && a.suffix === b.suffix
}

const mayBeKeyOf = (key: Key, { prefix, suffix }: Append): boolean =>
  key.length === prefix.length + stampLength + suffix.length && key.startsWith(prefix) && key.endsWith(suffix)

/** Applies one request. `replies` are those of the earlier requests in its batch. */
export const commit = (
  machine: Machine,
  request: CommitRequest,
  batch: ReadonlyArray<CommitRequest>,
  replies: ReadonlyArray<Reply>
): Reply => {
  const malformed = Limits.check(machine.limits, request, replies.length)
  if (malformed !== undefined) return malformed
  const { base, id } = request
  const isOfThisEpoch = base <= machine.version && isSameEpoch(base, machine.version)
  let isKnownToBeNew = false
  if (id !== undefined) {
    const client = machine.outcomes.client(id.client)
    if (client !== undefined) {
      // The code says what is known of this id: committed, rejected or nothing (`ClientState` in `Outcomes.ts`).
      const code = client.outcomeCode(id.sequence)
      if (code > 0) return { _tag: "Committed", version: code - 1 }
      if (code < 0 && code !== forgotten) return { _tag: "Conflict", keys: [], ranges: [], version: machine.version }
      if (id.sequence < client.sequenceWatermark) return Apply.tooOld(machine.versionWatermark, machine.version)
      isKnownToBeNew = code === 0
    }
  }
  if (!isOfThisEpoch && request.seal !== true) return Apply.tooOld(machine.versionWatermark, machine.version)
  if (!isKnownToBeNew && id !== undefined && base < machine.versionWatermark)
    return Apply.tooOld(machine.versionWatermark, machine.version)
  if (request.seal === true)
    return reject(machine, request, { _tag: "Conflict", keys: [], ranges: [], version: machine.version })
  const { ranges, reads } = request
  for (let i = 0; i < reads.length; i++) {
    const read = reads[i]!
    const stored = machine.cells.get(read.key)
    const version = stored === undefined || stored.value === undefined ? 0 : stored.changed
    if (read.after !== undefined || version !== read.version)
      return validate(machine, request, batch, replies) ?? write(machine, request)
  }
  for (let i = 0; i < ranges.length; i++)
    if (!isUnchanged(machine, ranges[i]!)) return validate(machine, request, batch, replies)!
  return write(machine, request)
}

const isSameEpoch = (a: Version.Version, b: Version.Version): boolean =>
  (a <= Version.maxNumber && b <= Version.maxNumber) || Version.epochOf(a) === Version.epochOf(b)

const reject = (machine: Machine, { id, resolvedBelow }: CommitRequest, reply: Conflict | Refused): Reply => {
  if (id !== undefined) machine.outcomes.record(id.client, id.sequence, resolvedBelow, false, machine.version, false)
  return reply
}

/** Returns the conflict and records the rejection, or `undefined` if all checks hold after all. */
const validate = (
  machine: Machine,
  request: CommitRequest,
  batch: ReadonlyArray<CommitRequest>,
  replies: ReadonlyArray<Reply>
): Reply | undefined => {
  const keys: Array<Conflict["keys"][number]> = []
  const ranges: Array<Conflict["ranges"][number]> = []
  let dependsOn: number | undefined
  for (const { after, key, version } of request.reads) {
    let expected = version
    if (after !== undefined) {
      const reply = replies[after]!
      if (reply._tag !== "Committed") {
        dependsOn = Math.min(dependsOn ?? Infinity, after)
        continue
      }
      expected = Writes.leavesPresent(batch[after]!, reply.version, key) ? reply.version : Version.none
    }
    const actual = machine.cell(key)?.version ?? Version.none
    if (actual !== expected) keys.push({ key, expected, actual })
  }
  for (const range of request.ranges) {
    if (!isUnchanged(machine, range)) ranges.push({ start: range.start, end: range.end, expected: range.version })
  }
  if (keys.length === 0 && ranges.length === 0 && dependsOn === undefined) return undefined
  const conflict: Conflict = { _tag: "Conflict", keys, ranges, version: machine.version }
  return reject(machine, request, dependsOn === undefined ? conflict : { ...conflict, dependsOn })
}

const isUnchanged = (machine: Machine, { end, entries, start, version }: RangeCheck): boolean => {
  if (version === machine.version) return true
  const changed = machine.changed(start, end, version)
  return changed === undefined ? Writes.hasSameEntries(machine.entries(start, end), entries) : !changed
}

/** Applies the writes of a request whose checks hold. */
const write = (machine: Machine, request: CommitRequest): Reply => {
  const { writes } = request
  if (writes.length === 1 && writes[0]!._tag !== "Count") return writeOne(machine, request, writes[0]!)
  const version = Version.next(machine.version)
  // Allocated at their final lengths. An array that grows by itself would allocate room for 17.
  const changes: Array<Changes[number]> = new Array(writes.length * changeWidth)
  const storedCells: Array<StoredCell | undefined> = new Array(writes.length)
  let sums: Array<number> | undefined
  let count = 0
  for (let i = 0; i < writes.length; i++) {
    const write = writes[i]!._tag === "Count" ? additionOf(machine, writes, i) : writes[i]!
    if (write === undefined) continue
    const target = keyOf(write, version)
    const stored = machine.cells.get(target)
    // `stored.key` and `target` are equal, but separate strings in memory. The record of the commit takes the first,
    // so that only one of them is kept.
    const key = stored === undefined ? target : stored.key
    const before = stored === undefined ? undefined : stored.value
    const value = newValueOf(write, before, key)
    if (value !== undefined && "_tag" in value) return reject(machine, request, value)
    if (value === undefined && before === undefined) continue
    if (writes[i]!._tag === "Add") sums = pushed(sums, toCounter(value!)!)
    const at = count * changeWidth
    changes[at] = key
    changes[at + 1] = before
    changes[at + 2] = before === undefined ? undefined : stored!.changed
    changes[at + 3] = value
    storedCells[count++] = stored
  }
  if (count === 0) return committedWithoutChange(machine, request)
  if (count < writes.length) changes.length = count * changeWidth
  machine.version = version
  for (let i = 0; i < count; i++) {
    const at = i * changeWidth
    machine.cells.setValue(changes[at] as Key, storedCells[i], changes[at + 3] as Value | undefined, version)
  }
  machine.recent.pushChanges(request.id!, request.atMillis, sortChanges(changes))
  return recordCommit(machine, request, version, sums)
}

/** Returns the addition that a `Count` makes, if any. */
const additionOf = (machine: Machine, writes: ReadonlyArray<Write>, index: number): Write | undefined => {
  const delta = Writes.totalOf(writes, index, (key) => machine.cells.get(key)?.value === undefined)
  return delta === 0 ? undefined : { _tag: "Add", key: (writes[index] as Count).key, delta }
}

/** Sorts changes of different keys. Usually they are few, or in order already. */
const sortChanges = (changes: Array<Changes[number]>): Changes => {
  const { length } = changes
  if (length > maxComparedWrites * changeWidth) return sortedCopy(changes)
  for (let from = changeWidth; from < length; from += changeWidth) {
    for (let at = from; at > 0 && (changes[at] as Key) < (changes[at - changeWidth] as Key); at -= changeWidth) {
      for (let i = at; i < at + changeWidth; i++) {
        const change = changes[i]
        changes[i] = changes[i - changeWidth]
        changes[i - changeWidth] = change
      }
    }
  }
  return changes
}

const sortedCopy = (changes: Changes): Changes => {
  const { length } = changes
  const offsets = Array.from({ length: length / changeWidth }, (_, i) => i * changeWidth)
  offsets.sort((a, b) => ((changes[a] as Key) < (changes[b] as Key) ? -1 : 1))
  const out: Array<Changes[number]> = new Array(length)
  for (let i = 0; i < length; i++) out[i] = changes[offsets[Math.floor(i / changeWidth)]! + (i % changeWidth)]
  return out
}

const writeOne = (machine: Machine, request: CommitRequest, write: Write): Reply => {
  const version = Version.next(machine.version)
  const target = keyOf(write, version)
  const stored: StoredCell | undefined = machine.cells.get(target)
  const key = stored === undefined ? target : stored.key
  const before = stored === undefined ? undefined : stored.value
  const beforeVersion = stored === undefined ? Version.none : stored.changed
  const value = newValueOf(write, before, key)
  if (value !== undefined && "_tag" in value) return reject(machine, request, value)
  if (value === undefined && before === undefined) return committedWithoutChange(machine, request)
  machine.version = version
  machine.cells.setValue(key, stored, value, version)
  machine.recent.pushOne(request.id!, request.atMillis, key, before, beforeVersion, value)
  return recordCommit(machine, request, version, write._tag === "Add" ? [toCounter(value!)!] : undefined)
}

const recordCommit = (
  machine: Machine,
  { id, resolvedBelow }: CommitRequest,
  version: Version.Version,
  sums: ReadonlyArray<number> | undefined
): Reply => {
  machine.outcomes.record(id!.client, id!.sequence, resolvedBelow, true, version, true)
  return Apply.committedReply(version, undefined, sums)
}

const committedWithoutChange = (machine: Machine, { id, resolvedBelow }: CommitRequest): Reply => {
  if (id !== undefined) machine.outcomes.record(id.client, id.sequence, resolvedBelow, true, machine.version, false)
  return { _tag: "Committed", version: machine.version }
}

const keyOf = (write: Write, version: Version.Version): Key => {
  if (write._tag === "Append") return Writes.appendKey(write, version)
  // `isSimple` excludes takes and deleted ranges. Their cases are here only to satisfy the compiler.
  if (write._tag === "Take") return write.from
  return write._tag === "DeleteRange" ? write.start : write.key
}

/** Returns the new value of the key, or why the write is refused. */
const newValueOf = (write: Write, before: Value | undefined, key: Key): Value | Refused | undefined => {
  switch (write._tag) {
    case "Set":
    case "Append":
      return write.value
    case "Add": {
      const sum = Writes.add(before, write.delta, key)
      return typeof sum === "number" ? fromCounter(sum) : sum
    }
    default:
      return undefined
  }
}
