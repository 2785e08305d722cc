/**
 * Sends the reads of attempts to the store, and moves their snapshots by the replies.
 *
 * An attempt has one request at a time. It holds all that the attempt's fibers ask for in one turn of the scheduler, and
 * what the attempt expects to read. While it is in flight, the attempt reads nothing new. So the reply finds the read set
 * and the snapshot as they were.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { ReadReply } from "../../../backend/Backend.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import type { Journal } from "../../../core/commits/Journal.ts"
import type { Version } from "../../../core/commits/Version.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { typeBytes } from "../../../core/keys/KeyCodec.ts"
import { type AttemptState, changedReads } from "../AttemptState.ts"
import type { GroupCommit } from "../GroupCommit.ts"
import { isBatchRefused, overwrittenBy, type PendingCommit } from "../PendingCommit.ts"
import { lastKey, type SpeculativeReads } from "../SpeculativeReads.ts"
import type { StoreClient } from "../StoreClient.ts"
import { Fetch } from "./Fetch.ts"
import { concat, distinct, noReads, rangeName, rangeOf, readPartOf, type Reads, sizeOf } from "./Fetched.ts"

/** A request takes the reads of further fibers until it has so many keys and ranges. */
const maxGatheredReads = 10_000

export class Fetcher {
  private readonly engine: StoreClient
  private readonly groupCommit: GroupCommit
  private readonly speculativeReads: SpeculativeReads
  /** Requests for speculative rows, by `loadName`. All attempts that miss the same rows wait for one request. */
  private readonly loading = new Map<string, Fetch>()
  /**
   * For attempts of which the store has refused a request, how many operations may share one. A corrupted cell or a
   * large reply must fail only the operation that asked for it.
   */
  private readonly maxOperations = new WeakMap<AttemptState, number>()

  constructor(engine: StoreClient, groupCommit: GroupCommit) {
    this.engine = engine
    this.groupCommit = groupCommit
    this.speculativeReads = groupCommit.speculativeReads
  }

  // Gathering --------------------------------------------------------------------------------------------------------

  /** Suspends the running operation until the store has answered. First waits for the outcome of `behind`. */
  fetch(attempt: AttemptState, wanted: Reads, behind?: PendingCommit): never {
    let own: Fetch | undefined
    const joined = Effect.suspend(() => {
      const open = attempt.fetch
      if (open === undefined) {
        own = attempt.fetch = new Fetch()
        own.add(wanted, behind)
        return this.gatherThenSend(attempt, own)
      }
      const hasCapacity =
        sizeOf(open) < maxGatheredReads && open.operations < (this.maxOperations.get(attempt) ?? Infinity)
      if (!open.isSent && hasCapacity) open.add(wanted, behind)
      return open.ended
    })
    attempt.suspend(Effect.onExitPrimitive(joined, (exit) => void (own !== undefined && this.end(attempt, own, exit))))
  }

  /** Returns the request in flight that loads these speculative rows, for any attempt. */
  requestFor(missing: Range): Fetch | undefined {
    return this.loading.size === 0 ? undefined : this.loading.get(loadName(missing))
  }

  private gatherThenSend(attempt: AttemptState, fetch: Fetch): Effect.Effect<void, StoreError> {
    // A single operation has no other fibers. A store on this host answers at once, and waiting would let other
    // transactions run in between, which causes conflicts.
    if (attempt.transaction.isOneOperation || this.engine.backend.capabilities.reach === "host")
      return this.send(attempt, fetch)
    const { operations } = fetch
    return Effect.flatMap(Effect.yieldNow, () =>
      fetch.operations > operations ? this.gatherThenSend(attempt, fetch) : this.send(attempt, fetch)
    )
  }

  private send(attempt: AttemptState, fetch: Fetch): Effect.Effect<void, StoreError> {
    fetch.isSent = true
    const { behind } = fetch
    if (behind?.isResolved === false)
      return Effect.flatMap(this.groupCommit.awaitOutcome(behind), () => this.send(attempt, fetch))
    if (attempt.stale !== undefined || !attempt.active) return Effect.void
    const isOwnReadsOnly = fetch.operations === 1 && this.maxOperations.has(attempt)
    return Effect.catch(this.read(attempt, fetch), (error) => {
      const { cells, expected, ranges } = attempt.snapshot.fetched
      const isShared = fetch.operations > 1 || sizeOf(expected) + cells.size + ranges.size > 0
      if (!isBatchRefused(error) || isOwnReadsOnly || !isShared) return Effect.fail(error)
      this.maxOperations.set(attempt, Math.ceil(fetch.operations / 2))
      return Effect.void
    })
  }

  private end(attempt: AttemptState, fetch: Fetch, exit: Exit.Exit<void, StoreError>): void {
    attempt.fetch = undefined
    for (const name of fetch.loads) if (this.loading.get(name) === fetch) this.loading.delete(name)
    // If only the sender is concerned, the others run again, and one of them sends the next request.
    const error = Exit.findErrorOption(exit)
    const isInterrupted = Exit.hasInterrupts(exit)
    fetch.exit = isInterrupted || (error._tag === "Some" && isBatchRefused(error.value)) ? Exit.void : exit
    // A race interrupts its losers one after the other. If the next one ran now, it could merge although it has lost.
    for (const resume of fetch.waiters) resume(isInterrupted ? Effect.yieldNow : fetch.exit)
  }

  // Reading ----------------------------------------------------------------------------------------------------------

  private read(attempt: AttemptState, fetch: Fetch): Effect.Effect<void, StoreError> {
    const { snapshot, transaction } = attempt
    const isFar = this.engine.backend.capabilities.reach !== "host"
    // The queue of a key would move at the pace of this body's round trips. A retry needs only one.
    if (isFar && snapshot.state !== "empty" && transaction.number === 1) transaction.releaseKeys()
    const wanted = fetch.operations > 1 ? distinct(fetch) : { keys: fetch.keys, ranges: fetch.ranges }
    // Moves forward if possible, so that it doesn't read overwritten data.
    const reached = snapshot.state === "empty" ? "moved" : this.speculativeReads.moveToNewest(attempt)
    if (typeof reached === "object") {
      // It can't commit. But it goes on at its old version, so that the retry can fetch all its reads at once.
      if (isFar && snapshot.state !== "speculative" && fetch.behind === undefined)
        return this.readAtSnapshot(attempt, wanted, this.speculativeReads.positionAt(snapshot.version))
      snapshot.fetched.expected = concat(snapshot.fetched.expected, wanted)
      attempt.stale ??= overwrittenBy(reached)
      return Effect.void
    }
    if (snapshot.state === "speculative")
      return reached === "moved" ? this.loadRows(attempt, fetch, wanted) : this.returnToStore(attempt, wanted)
    return reached === "impossible" && (fetch.behind !== undefined || this.isOverwritten(attempt, wanted))
      ? Effect.asVoid(this.check(attempt, wanted))
      : this.readAtSnapshot(attempt, wanted)
  }

  /** Whether the attempt writes, and this process has changed wanted data since the snapshot. That would conflict. */
  private isOverwritten({ journal, snapshot: { position, version } }: AttemptState, { keys, ranges }: Reads): boolean {
    if (!journal.hasWrites || this.engine.lastVersion <= version) return false
    const hasChanged = (range: Range) => this.speculativeReads.mayHaveChanged(range, version, position)
    return keys.some((key) => hasChanged(rangeOf(key))) || ranges.some(hasChanged)
  }

  /** Returns those of `expected` that the attempt has not read and that are not `wanted` anyway. */
  private ahead(attempt: AttemptState, expected: Reads, wanted: Reads): Reads {
    if (sizeOf(expected) === 0 || this.maxOperations.has(attempt)) return noReads
    return distinct(unread(attempt.journal, expected), wanted)
  }

  /**
   * The reply holds all commits of this process up to `position`. For an old snapshot those are fewer than have an outcome,
   * and it may still move over the others if the commit that has doomed it fails.
   */
  private readAtSnapshot(
    attempt: AttemptState,
    wanted: Reads,
    position = this.groupCommit.settledPosition
  ): Effect.Effect<void, StoreError> {
    const { snapshot } = attempt
    const { fetched, version } = snapshot
    const ahead = this.ahead(attempt, fetched.expected, wanted)
    const { keys, ranges } = concat(wanted, ahead)
    const at = snapshot.state === "empty" ? undefined : version
    return Effect.flatMap(this.engine.backend.read({ keys, ranges, at }), (reply) => {
      this.groupCommit.noticeVersion(reply.version)
      // The body has ended without this fiber.
      if (!attempt.active || snapshot.version !== version) return Effect.void
      if (reply.changed === undefined || reply.changed === "unknown") {
        if (at !== undefined && reply.version !== at) return Effect.asVoid(this.check(attempt, wanted))
      }
      fetched.expected = noReads
      if (at === undefined) snapshot.moveToStored(reply.version, position)
      else if (reply.version !== at) this.followChanges(attempt, { keys, ranges }, reply, position)
      this.leaveOldEpoch(attempt, reply.version)
      this.keep(attempt, wanted, ahead, reply, noReads, position)
      return Effect.void
    })
  }

  /**
   * Handles a reply of a newer version that names the changed keys. The snapshot moves there if that loses nothing, so
   * the next list is short. It stays if the reply is valid at its version, too.
   */
  private followChanges(attempt: AttemptState, request: Reads, reply: ReadReply, position: number): void {
    const { snapshot } = attempt
    const changed = reply.changed as ReadonlyArray<Key>
    const read = attempt.readsAmong(changed)
    const losesData = read !== undefined || sizeOf(snapshot.fetched.among(changed)) > 0
    if (losesData && !isAffected(request, reply, changed)) return
    if (read === undefined) snapshot.moveToStored(reply.version, position, changed)
    else attempt.stale ??= { ...read, local: this.groupCommit.isLocalSince(snapshot.version, reply.version) }
  }

  /** Keeps the responses to `wanted` and `ahead`. In the reply, they follow those to `before`. */
  private keep(
    { snapshot: { fetched, version } }: AttemptState,
    wanted: Reads,
    ahead: Reads,
    reply: ReadReply,
    { keys, ranges }: Reads,
    position: number
  ): void {
    fetched.add(wanted, reply, keys.length, ranges.length, { version, position, wasAwaited: true })
    if (sizeOf(ahead) === 0) return
    const origin = { version, position, wasAwaited: false }
    fetched.add(ahead, reply, keys.length + wanted.keys.length, ranges.length + wanted.ranges.length, origin)
  }

  /**
   * Makes the attempt stale if the store has begun an epoch since it began. The store may have lost what was opened, and
   * the next attempt opens it again. `version` is one that the store has reported.
   */
  leaveOldEpoch(attempt: AttemptState, version: Version): void {
    this.engine.noticeEpoch(version)
    if (attempt.opened !== this.engine.opened) attempt.stale ??= { keys: [], ranges: [], local: false }
  }

  // Speculative rows -------------------------------------------------------------------------------------------------

  /** Loads rows that the speculative state lacks. All attempts can read them afterwards. */
  private loadRows(attempt: AttemptState, fetch: Fetch, wanted: Reads): Effect.Effect<void, StoreError> {
    const { rows, unacknowledged } = this.speculativeReads
    const { fetched } = attempt.snapshot
    // A single key is loaded as a range. The row after it tells that the keys in between are absent, so a series of
    // inserts needs one request.
    const own = sizeOf(wanted) === 1 ? { keys: [], ranges: [...wanted.keys.map(rangeOf), ...wanted.ranges] } : wanted
    const all = concat(own, this.ahead(attempt, fetched.expected, wanted))
    const keys = all.keys.filter((key) => !rows.has(key) && unacknowledged.get(key)?.isKnown !== true)
    const missing = all.ranges
      .filter((range) => rows.range(range) === undefined)
      .map((range) => this.missingPart(range))
    if (keys.length + missing.length === 0) return Effect.void
    for (const range of [...keys.map(rangeOf), ...missing]) {
      const name = loadName(range)
      fetch.loads.push(name)
      this.loading.set(name, fetch)
    }
    const since = (fetched.overflows ??= rows.overflows)
    const after = missing.map((range) => firstAfter(range, this.engine.user))
    const add = (reply: ReadReply): Effect.Effect<void> => {
      const { groupCommit, speculativeReads } = this
      const { version } = reply
      groupCommit.noticeVersion(version)
      // The rows can be added only when the speculative state has reached their version.
      const sent = version > speculativeReads.version ? groupCommit.newestSent : undefined
      if (sent !== undefined) return Effect.flatMap(groupCommit.awaitOutcome(sent), () => add(reply))
      keys.forEach((key, i) => speculativeReads.addCell(key, reply.cells[i], version, since))
      missing.forEach((range, i) => {
        const found = reply.ranges[i]!
        speculativeReads.addRows(
          knownPartOf(range, found, after[i]!, reply.ranges[missing.length + i]!),
          found,
          version,
          since
        )
      })
      return Effect.void
    }
    return Effect.flatMap(this.engine.backend.read({ keys, ranges: [...missing, ...after] }), add)
  }

  /** Returns the first part of a range that the speculative rows lack. */
  missingPart(range: Range): Range {
    // One more row for each pending commit, since the next transactions will need them.
    const limit = range.limit === undefined ? undefined : range.limit + this.groupCommit.openCount
    const { end, start } = this.speculativeReads.rows.firstUnknownPart(range)
    return { start, end, limit, reverse: range.reverse }
  }

  // Checking ---------------------------------------------------------------------------------------------------------

  /** Waits for all commits that a speculative attempt may have read from, then does what `check` does. */
  returnToStore(attempt: AttemptState, wanted: Reads = noReads): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      const { position, state } = attempt.snapshot
      const open = state === "speculative" ? this.groupCommit.openUpTo(position) : undefined
      return open === undefined
        ? Effect.asVoid(this.check(attempt, wanted))
        : Effect.flatMap(this.groupCommit.awaitOutcome(open), () => this.returnToStore(attempt, wanted))
    })
  }

  /** Checks a cached snapshot. Sets `attempt.stale` if something that the attempt read has changed. */
  checkCached(attempt: AttemptState): Effect.Effect<void, StoreError> {
    const { backend } = this.engine
    return Effect.flatMap(backend.read(noReads), ({ version }) => {
      const before = attempt.version
      if (version !== before) {
        // In a busy store the version has nearly always moved. The keys of the commits save a second round trip.
        const commits = version > before ? (backend.recentKeys?.(before, version) ?? []) : []
        if (commits.length === 0) return Effect.asVoid(this.check(attempt))
        this.groupCommit.noticeVersion(version)
        const read = attempt.readsAmong(commits.flat())
        if (read !== undefined) {
          attempt.stale ??= { ...read, local: this.groupCommit.isLocalSince(before, version) }
          return Effect.void
        }
      }
      attempt.snapshot.confirm()
      return Effect.void
    })
  }

  /**
   * Reads everything that the attempt has read again, together with `wanted`, and moves the snapshot to that version.
   * Returns the version, or sets `attempt.stale` if something has changed. All commits that the attempt has read from
   * must have an outcome.
   */
  check(attempt: AttemptState, wanted: Reads = noReads): Effect.Effect<Version | undefined, StoreError> {
    return Effect.suspend(() => {
      const { journal, snapshot } = attempt
      const entries = journal.reads()
      const reads = journal.ranges?.slice() ?? []
      const readSet = { keys: entries.map(({ key }) => key), ranges: reads.map(({ end, start }) => ({ start, end })) }
      // The move invalidates all that was fetched, so a running body gets it again.
      const ahead = sizeOf(wanted) === 0 ? noReads : this.ahead(attempt, snapshot.fetched.all, wanted)
      const before = snapshot.version
      const position = this.groupCommit.settledPosition
      return Effect.flatMap(
        this.engine.backend.read(concat(readSet, concat(wanted, ahead))),
        (reply): Effect.Effect<Version | undefined, StoreError> => {
          const { version } = reply
          this.groupCommit.noticeVersion(version)
          // A fiber that has outlived the body has read something in the meantime, which must be checked too.
          if (snapshot.version !== before || attempt.readCount !== sizeOf(readSet)) return this.check(attempt, wanted)
          this.leaveOldEpoch(attempt, version)
          attempt.stale ??= changedReads(entries, reads, reply, this.groupCommit.isLocalSince(before, version))
          if (attempt.stale !== undefined) {
            snapshot.fetched.expected = concat(snapshot.fetched.expected, wanted)
            return Effect.succeed(undefined)
          }
          entries.forEach((entry, i) => {
            entry.base = reply.cells[i]
            entry.dependsOn = undefined
          })
          snapshot.moveToStored(version, position)
          if (sizeOf(wanted) > 0) {
            snapshot.fetched.expected = noReads
            this.keep(attempt, wanted, ahead, reply, readSet, position)
          }
          return Effect.succeed(version)
        }
      )
    })
  }
}

const loadName = ({ end, reverse, start }: Range): string => rangeName({ start, end, reverse })

/** The first row after a range. The user of a server may look only as far as the end of the range's collection. */
export const firstAfter = ({ end, start }: Range, user: string | undefined): Range => {
  if (user === undefined) return { start: end, end: lastKey, limit: 1 }
  const nameLength = start.charCodeAt(0) === typeBytes.string ? start.indexOf("\0") + 1 : 0
  const bound = nameLength === 0 ? end : prefixEnd(start.slice(0, nameLength))
  return { start: end, end: bound > end ? bound : end, limit: 1 }
}

/**
 * Returns the keys about which the response to a range and to its `firstAfter` tells. Ranges that are read repeatedly are
 * mostly empty, or end a little later each time.
 */
export const knownPartOf = (
  range: Range,
  found: ReadReply["ranges"][number],
  after: Range,
  [next]: typeof found
): Range => {
  if (found.length >= (range.limit ?? Infinity)) return readPartOf(range, found)
  const end = next?.key ?? after.end
  return { start: range.start, end: end > range.end ? end : range.end }
}

/** Whether a changed key is part of the reply to a request. */
const isAffected = ({ keys, ranges }: Reads, reply: ReadReply, changed: ReadonlyArray<Key>): boolean => {
  const keySet = new Set(keys)
  const parts = ranges.map((range, i) => readPartOf(range, reply.ranges[i]!))
  return changed.some((key) => keySet.has(key) || parts.some(({ end, start }) => key >= start && key < end))
}

/** Returns those of the reads that are not in the read set. A range in it may have been cut at its limit. */
const unread = (journal: Journal, { keys, ranges }: Reads): Reads => {
  const read = ranges.length === 0 ? [] : (journal.ranges ?? [])
  const starts = new Set(read.map(({ start }) => start))
  const ends = new Set(read.map(({ end }) => end))
  return {
    keys: keys.filter((key) => journal.find(key)?.read !== true),
    ranges: ranges.filter(({ end, reverse, start }) => !(reverse === true ? ends.has(end) : starts.has(start)))
  }
}
