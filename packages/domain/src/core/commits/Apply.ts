/**
 * Decides which commit requests succeed, and what they change. Takes the state of a store and a batch of requests.
 * Returns a reply to each request and the changes to store. A pure function.
 *
 * In-memory, file and Raft stores run this code. Redis repeats it in Lua and PostgreSQL in SQL. The tests of
 * `testing/BackendSuite.ts` check that all of them agree.
 *
 * Each request sees the effects of the requests before it in the batch. The first of these rules that applies gives the
 * reply:
 * 1. `Refused`: the request itself is invalid, or exceeds a limit. Its id is not recorded.
 * 2. The id is known, so the request is a duplicate: `Committed` at its version, or `Conflict` without keys if it was
 *    rejected.
 * 3. `TooOld`, in one of three cases. In the first two, the request may be a duplicate whose outcome is forgotten.
 *    - Its sequence is below its client's `sequenceWatermark`.
 *    - Its `base`, the version that was read, is below the `versionWatermark`, and the store may have forgotten its
 *      client. That is so if the store does not know the client, or knows only later sequences of it.
 *    - Its `base` is newer than the store, or from another epoch. The commits that the request has read may then be
 *      lost. This case does not apply to a `seal`.
 * 4. The request is a `seal`, by which a client settles a commit whose reply was lost: the id is rejected from now on.
 * 5. `Conflict`: lists every read and range that has changed. If the request has read from earlier requests that
 *    failed, also names the first of these.
 * 6. `Refused`: an `Add` or `Count` on a cell that is not a counter, or with a result outside the safe integers; a
 *    `DeleteRange` of too many keys; two appends with the same key; a `Take` that would make a key too long. The id is
 *    rejected.
 * 7. `Committed`: at the next version, or at the current version if no cell changes.
 *
 * Invariants: There is one reply per request, in order. The version rises by one for each request that changes a cell.
 * Only a `Committed` request changes cells.
 */
import type {
  CommitId,
  CommitRecord,
  CommitRequest,
  Committed,
  Cell,
  Conflict,
  Entry,
  KeyChange,
  RangeCheck,
  ReadCheck,
  Refused,
  Reply,
  TooOld,
  Write
} from "./Commit.ts"
import { type Key, type KeySpan, prefixEnd } from "../keys/Key.ts"
import * as Limits from "./Limits.ts"
import { CellsInBatch } from "./CellsInBatch.ts"
import { type Known, Client, type ClientView } from "./ClientInBatch.ts"
import type { Value } from "../values/Value.ts"
import * as Version from "./Version.ts"
import { plan, Results } from "./Plan.ts"
import { makeCell, makeChange } from "./shortLived.ts"
import * as Writes from "./Writes.ts"

/**
 * The number of the contract that these rules belong to. docs/internals/CONTRACT.md says what raises it. A store
 * refuses kinds of writes that are newer than its own number. 2 added the limit `recentMillis`.
 */
export const rules = 2

export type { Known, ClientView }

/** The state of a store before the batch. It must cover at least `needs(batch)`. */
export interface View {
  readonly version: Version.Version
  /** The store refuses a request from a client that it does not know, if the request's `base` is below this version. */
  readonly versionWatermark: Version.Version
  readonly limits: Limits.Limits
  readonly cell: (key: Key) => Cell | undefined
  /** Returns all entries of [start, end) in key order, or at least the first `limit`. */
  readonly entries: (start: Key, end: Key, limit?: number) => ReadonlyArray<Entry>
  /**
   * Whether a commit after `since` changed a key in [start, end). `undefined` if the store has forgotten some of these
   * commits.
   */
  readonly changed: (start: Key, end: Key, since: Version.Version) => boolean | undefined
  readonly client: (client: string) => ClientView | undefined
}

/**
 * The outcome of one request, which the store must record in the order of the batch. Recording it also raises the
 * client's sequence watermark to `resolvedBelow`.
 */
export interface OutcomeRecord {
  readonly id: CommitId
  readonly resolvedBelow: number
  readonly committed: boolean
  /**
   * Whether the request changed cells. If so, `version` is the request's own. Otherwise it is the store's version at
   * that time.
   */
  readonly tookNumber: boolean
  readonly version: Version.Version
}

/** The changes that a batch makes to a store. */
export interface Delta {
  /** The store's version after the batch. */
  readonly version: Version.Version
  /** Requests that changed cells, in order. */
  readonly commits: ReadonlyArray<CommitRecord>
  readonly outcomes: ReadonlyArray<OutcomeRecord>
  /** The new cell of every changed key. `undefined`: absent. */
  readonly cells: ReadonlyMap<Key, Cell | undefined>
}

/** Everything that `apply` may read. A store that holds only part of its data in memory loads this first. */
export interface Needs {
  readonly keys: ReadonlyArray<Key>
  /**
   * The ranges that are deleted, taken from or checked. A checked range is read only if the store has forgotten the
   * commits since its version.
   */
  readonly ranges: ReadonlyArray<KeySpan>
  readonly clients: ReadonlyArray<string>
}

/**
 * Returns the keys, ranges and clients that `apply(view, batch)` may read. Cost: O(batch).
 *
 * Two kinds of keys are left out. Appended keys are always new, so a view that has not loaded them rightly reports them
 * as absent. The keys to which a take moves cells are known only after `apply`. A store finds these in `taken` of the
 * replies, loads those that it lacks, and applies the batch again.
 */
export const needs = (batch: ReadonlyArray<CommitRequest>): Needs => {
  const keys = new Set<Key>()
  const ranges: Array<KeySpan> = []
  const clients = new Set<string>()
  for (const request of batch) {
    if (request.id !== undefined) clients.add(request.id.client)
    for (const read of request.reads) keys.add(read.key)
    for (const { end, start } of request.ranges) ranges.push({ start, end })
    for (const write of request.writes) {
      if (write._tag === "DeleteRange") ranges.push({ start: write.start, end: write.end })
      else if (write._tag === "Take") ranges.push({ start: write.from, end: prefixEnd(write.from) })
      else if (write._tag !== "Append") keys.add(write.key)
    }
  }
  return { keys: [...keys], ranges, clients: [...clients] }
}

/**
 * Applies a batch without changing the view. The returned delta says what to store. Cost: O(batch), plus the entries of
 * its ranges.
 */
export const apply = (
  view: View,
  batch: ReadonlyArray<CommitRequest>
): { readonly replies: ReadonlyArray<Reply>; readonly delta: Delta } => {
  const state = new BatchState(view)
  const tooMany = batch.length > view.limits.batchRequests
  for (const request of batch) {
    const reply = tooMany
      ? Limits.exceeded("batchRequests", view.limits, batch.length)
      : applyRequest(state, batch, request)
    if (reply._tag !== "Committed") state.withoutEffect.push(state.replies.length)
    state.replies.push(reply)
  }
  const { cells, commits, outcomes, replies, version } = state
  return { replies, delta: { version, commits, outcomes, cells: cells.changed } }
}

/** The state during a batch, including the requests applied so far. */
class BatchState {
  readonly view: View
  version: Version.Version
  readonly replies: Array<Reply> = []
  readonly commits: Array<CommitRecord> = []
  /** Index of the request that made `commits[i]`. */
  readonly requestIndexes: Array<number> = []
  /** Indexes of the requests that did not take effect, in rising order. */
  readonly withoutEffect: Array<number> = []
  readonly outcomes: Array<OutcomeRecord> = []
  readonly cells: CellsInBatch
  private readonly clients = new Map<string, Client>()
  /** The client of the previous request. The next request usually has the same client, which saves a lookup. */
  private client: Client | undefined = undefined

  constructor(view: View) {
    this.view = view
    this.version = view.version
    this.cells = new CellsInBatch(view)
  }

  cell(key: Key): Cell | undefined {
    return this.cells.get(key)
  }

  entries(start: Key, end: Key, limit?: number): ReadonlyArray<Entry> {
    return this.cells.entries(start, end, limit)
  }

  /** Like `View.changed`, including the requests applied so far. */
  changed(start: Key, end: Key, since: Version.Version): boolean | undefined {
    if (since > this.version) return undefined
    const before = since >= this.view.version ? false : this.view.changed(start, end, since)
    if (before !== false) return before
    for (let i = this.commits.length - 1; i >= 0 && this.commits[i]!.version > since; i--) {
      if (Writes.changesKeyIn(this.commits[i]!.changes, start, end)) return true
    }
    return false
  }

  clientOf({ client: name }: CommitId): Client {
    let { client } = this
    if (client?.name === name) return client
    client = this.clients.get(name)
    if (client === undefined) {
      client = new Client(name, this.view.client(name))
      this.clients.set(name, client)
    }
    this.client = client
    return client
  }

  recordOutcome(request: CommitRequest, committed: boolean, tookNumber: boolean): void {
    const { version } = this
    const { id, resolvedBelow } = request
    if (id === undefined) return
    this.outcomes.push({ id, resolvedBelow, committed, tookNumber, version })
    const sequenceWatermark = Math.max(resolvedBelow, id.sequence - this.view.limits.outcomesPerClient + 1)
    this.clientOf(id).recordOutcome(id.sequence, sequenceWatermark, { committed, version })
  }
}

/** Applies one request by the rules above, and returns its reply. */
const applyRequest = (state: BatchState, batch: ReadonlyArray<CommitRequest>, request: CommitRequest): Reply => {
  const { view } = state
  const index = state.replies.length
  const malformed = Limits.check(view.limits, request, index)
  if (malformed !== undefined) return malformed
  const known = request.id === undefined ? undefined : state.clientOf(request.id).known(request.id.sequence)
  if (known !== undefined)
    return known.committed ? { _tag: "Committed", version: known.version } : conflictWithoutKeys(state.version)
  if (isTooOld(state, request)) return tooOld(view.versionWatermark, state.version)
  if (request.seal === true) {
    state.recordOutcome(request, false, false)
    return conflictWithoutKeys(state.version)
  }
  const conflict = validate(state, batch, request)
  if (conflict !== undefined) {
    state.recordOutcome(request, false, false)
    return conflict
  }
  const results = new Results()
  const changes = changesOf(state, request.writes, results)
  if (!Array.isArray(changes)) {
    state.recordOutcome(request, false, false)
    return changes
  }
  applyChanges(state, request, index, changes)
  const { version } = state
  // `plan` has given the taken cells the next version. But a request that takes only cells that it has set itself may
  // change nothing, and then gets no version of its own. Its taken cells get the version of the reply.
  const taken = changes.length > 0 ? results.taken : results.taken?.map((moved) => atVersion(moved, version))
  return committedReply(version, taken, results.sums)
}

/** The reply to a request that has taken effect. It has no field for what is `undefined`. */
export const committedReply = (
  version: Version.Version,
  taken: Committed["taken"],
  sums: Committed["sums"]
): Committed => {
  if (sums === undefined)
    return taken === undefined ? { _tag: "Committed", version } : { _tag: "Committed", version, taken }
  return taken === undefined ? { _tag: "Committed", version, sums } : { _tag: "Committed", version, taken, sums }
}

const atVersion = (entries: ReadonlyArray<Entry>, version: Version.Version): ReadonlyArray<Entry> =>
  entries.map(({ cell, key }) => ({ key, cell: { value: cell.value, version } }))

const conflictWithoutKeys = (version: Version.Version): Conflict => ({
  _tag: "Conflict",
  keys: [],
  ranges: [],
  version
})

const isTooOld = (state: BatchState, { base, id, seal }: CommitRequest): boolean => {
  const isOfThisEpoch = base <= state.version && Version.epochOf(base) === Version.epochOf(state.version)
  if (!isOfThisEpoch && seal !== true) return true
  if (id === undefined) return false
  const client = state.clientOf(id)
  return (
    id.sequence < client.sequenceWatermark || (base < state.view.versionWatermark && client.mayBeForgotten(id.sequence))
  )
}

/** The reply to a request that may be a late duplicate. */
export const tooOld = (versionWatermark: Version.Version, version: Version.Version): TooOld => ({
  _tag: "TooOld",
  versionWatermark: Math.max(versionWatermark, Version.make(Version.epochOf(version), 0)),
  version
})

/** Returns every failed check of a request, or `undefined` if all hold. */
const validate = (
  state: BatchState,
  batch: ReadonlyArray<CommitRequest>,
  request: CommitRequest
): Conflict | undefined => {
  const keys: Array<Conflict["keys"][number]> = []
  const ranges: Array<Conflict["ranges"][number]> = []
  let dependsOn: number | undefined
  for (const read of request.reads) {
    const expected = expectedVersionOf(state, batch, read)
    if (expected === undefined) {
      dependsOn = Math.min(dependsOn ?? Infinity, read.after!)
      continue
    }
    const actual = state.cell(read.key)?.version ?? Version.none
    if (actual !== expected) keys.push({ key: read.key, expected, actual })
  }
  for (const range of request.ranges) {
    const verdict =
      range.after === undefined ? isUnchanged(state, range) : isUnchangedAfter(state, batch, range, range.after)
    if (verdict === true) continue
    if (typeof verdict === "number") dependsOn = Math.min(dependsOn ?? Infinity, verdict)
    else ranges.push({ start: range.start, end: range.end, expected: range.version })
  }
  if (keys.length === 0 && ranges.length === 0 && dependsOn === undefined) return undefined
  const conflict: Conflict = { _tag: "Conflict", keys, ranges, version: state.version }
  return dependsOn === undefined ? conflict : { ...conflict, dependsOn }
}

/**
 * Returns the version that a read check expects its key to have. Returns `undefined` if the key was read from an
 * earlier request of the batch, and that request did not take effect.
 */
const expectedVersionOf = (
  state: BatchState,
  batch: ReadonlyArray<CommitRequest>,
  read: ReadCheck
): Version.Version | undefined => {
  if (read.after === undefined) return read.version
  const reply = state.replies[read.after]!
  if (reply._tag !== "Committed") return undefined
  return Writes.leavesPresent(batch[read.after]!, reply.version, read.key) ? reply.version : Version.none
}

/** Whether a range is unchanged since it was read, including the earlier requests of the batch. */
const isUnchanged = (state: BatchState, range: RangeCheck): boolean => {
  const changed = state.changed(range.start, range.end, range.version)
  return changed === undefined ? Writes.hasSameEntries(state.entries(range.start, range.end), range.entries) : !changed
}

/**
 * Checks a range that was read on top of the requests 0 to `after` of this batch (see `RangeCheck`). Returns whether
 * the range is unchanged. If one of these requests writes in the range and did not take effect, returns its index
 * instead.
 */
const isUnchangedAfter = (
  state: BatchState,
  batch: ReadonlyArray<CommitRequest>,
  range: RangeCheck,
  after: number
): boolean | number => {
  const { end, start, version } = range
  const { view } = state
  const before =
    version > view.version ? undefined : version === view.version ? false : view.changed(start, end, version)
  if (before ?? !Writes.hasSameEntries(start < end ? view.entries(start, end) : [], range.entries)) return false
  for (const k of state.withoutEffect) {
    if (k <= after && Writes.mayWriteIn(batch[k]!, start, end)) return k
  }
  for (let i = state.commits.length - 1; i >= 0 && state.requestIndexes[i]! > after; i--) {
    if (Writes.changesKeyIn(state.commits[i]!.changes, start, end)) return false
  }
  return true
}

/** Returns the changes of a request in key order, or why it is refused. */
const changesOf = (state: BatchState, writes: ReadonlyArray<Write>, results: Results): Array<KeyChange> | Refused => {
  const changes: Array<KeyChange> = []
  const [single] = writes
  if (writes.length === 1 && (single!._tag === "Set" || single!._tag === "Delete")) {
    // Most requests have one write, which can't overlap another.
    addChange(state, changes, single!.key, single!._tag === "Set" ? single!.value : undefined)
    return changes
  }
  const planned = plan(state, state.view.limits, writes, results)
  if (!(planned instanceof Map)) return planned
  planned.forEach((value, key) => addChange(state, changes, key, value, results.deleted?.get(key)))
  return sortByKey(changes)
}

/** `sort` allocates 1 kB even for two changes. So up to this many are sorted by insertion. */
const maxInsertionSortLength = 8

const sortByKey = (changes: Array<KeyChange>): Array<KeyChange> => {
  if (changes.length > maxInsertionSortLength) return changes.sort((a, b) => (a.key < b.key ? -1 : 1))
  for (let i = 1; i < changes.length; i++) {
    const change = changes[i]!
    let at = i
    for (; at > 0 && changes[at - 1]!.key > change.key; at--) changes[at] = changes[at - 1]!
    changes[at] = change
  }
  return changes
}

const addChange = (
  state: BatchState,
  changes: Array<KeyChange>,
  key: Key,
  value: Value | undefined,
  before = state.cell(key)
): void => {
  if (before === undefined && value === undefined) return
  changes.push(makeChange(key, before, value && makeCell(value, Version.next(state.version))))
}

/** Applies a validated request to the pending state. */
const applyChanges = (
  state: BatchState,
  request: CommitRequest,
  index: number,
  changes: ReadonlyArray<KeyChange>
): void => {
  if (changes.length === 0) {
    state.recordOutcome(request, true, false)
    return
  }
  const version = Version.next(state.version)
  for (const { after, key } of changes) state.cells.set(key, after)
  state.version = version
  state.commits.push({ _tag: "Commit", version, id: request.id!, atMillis: request.atMillis, changes })
  state.requestIndexes.push(index)
  state.recordOutcome(request, true, true)
}
