/**
 * Streams the changes of one store. While it has streams, one fiber follows the log for all of them, and keeps the latest
 * commits in memory. A stream that is behind these reads the log by itself until it has caught up.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as RcRef from "effect/RcRef"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Change, ChangesRequest, CommitRecord } from "@weft/domain/core/commits/Commit"
import { epochOf, type Version } from "@weft/domain/core/commits/Version"
import { feed, select } from "@weft/domain/core/machine/MachineReads"
import { RecentCommits } from "@weft/domain/core/machine/RecentCommits"
import { type Wanted, WaitingStreams } from "@weft/domain/core/machine/WaitingStreams"
import { closedError } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { changesAfter } from "../shared/storeMethods.ts"
import type { Notifier } from "./Notifier.ts"
import type { LogPage, PostgresStore } from "./PostgresStore.ts"

/** Commits and bytes that are kept in memory for streams. */
const keptCommits = 4096
const keptBytes = 16 * 1024 * 1024

/** Whether the log has the commits after a version. */
const continues = ({ logStart, version }: LogPage, from: Version): boolean => from >= logStart && from <= version

/** Returns what a stream wants of some commits. */
const changesOf = (records: ReadonlyArray<CommitRecord>, request: ChangesRequest): ReadonlyArray<Change> => {
  const found = records.flatMap((record) => select(record, request) ?? [])
  const { version } = records.at(-1)!
  return found.at(-1)?.version === version ? found : [...found, { _tag: "Progress", version }]
}

class Follower {
  private readonly store: PostgresStore
  /** `undefined` until a stream has read the log, and after a failure. */
  private recent: RecentCommits | undefined
  private readonly waiting = new WaitingStreams()
  private readonly isBehind = Latch.makeUnsafe()
  private isClosed = false

  constructor(store: PostgresStore) {
    this.store = store
  }

  readonly version = (): Version => this.recent?.version ?? -1

  readonly wake = (): void => void this.isBehind.openUnsafe()

  close(): void {
    this.isClosed = true
    this.recent = undefined
    this.waiting.wakeAll()
  }

  /** Returns the next part of the changes after `from`. Waits until there is one. */
  next(request: ChangesRequest, from: Version): Effect.Effect<ReadonlyArray<Change>, StoreError> {
    return Effect.suspend(() => {
      const { recent } = this
      if (this.isClosed) return Effect.fail(closedError())
      if (recent?.remembers(from) !== true) return this.catchUp(request, from)
      const { elements } = feed(recent, request, from)
      if (elements.length > 0) return Effect.succeed(elements)
      return Effect.flatMap(this.nextCommit(from, request), (resume) => this.next(request, resume))
    })
  }

  private catchUp(request: ChangesRequest, from: Version): Effect.Effect<ReadonlyArray<Change>, StoreError> {
    return Effect.flatMap(this.store.readLog(from), (page) => {
      const { records, version: to } = page
      if (this.recent === undefined) {
        this.restart(to)
        // A notification may have come since the page was read.
        this.wake()
      }
      if (!continues(page, from)) {
        const reason = from > to || epochOf(from) !== epochOf(to) ? "epoch" : "trimmed"
        return Effect.succeed([{ _tag: "Gap", from, to, reason }])
      }
      if (records.length > 0) return Effect.succeed(changesOf(records, request))
      if (from <= this.version() || this.isClosed) return this.next(request, from)
      this.wake()
      return Effect.flatMap(this.nextCommit(this.version()), () => this.next(request, from))
    })
  }

  /** Waits for a commit after `from`, the last one in memory. Returns from where to continue. */
  private nextCommit(from: Version, wanted?: Wanted): Effect.Effect<Version> {
    return Effect.callback((resume) => {
      // Other fibers may have run since the caller has looked.
      if (from !== this.version() || this.isClosed) return resume(Effect.succeed(from))
      return Effect.sync(this.waiting.add(from, wanted, (next) => resume(Effect.succeed(next))))
    })
  }

  private restart(version: Version | undefined): void {
    this.recent = version === undefined ? undefined : new RecentCommits(version, keptCommits, keptCommits, keptBytes)
    this.waiting.wakeAll()
  }

  /** Waits until the store may have new commits, and reads one page of them. */
  readonly follow: Effect.Effect<void> = this.isBehind.whenOpen(
    Effect.suspend(() => {
      this.isBehind.closeUnsafe()
      const { recent } = this
      if (recent === undefined) return Effect.void
      return Effect.match(this.store.readLog(recent.version), {
        onSuccess: (page) => this.add(recent, page),
        // Each stream then reads by itself, and reports the error.
        onFailure: () => this.restart(undefined)
      })
    })
  )

  private add(recent: RecentCommits, page: LogPage): void {
    if (!continues(page, recent.version)) return this.restart(page.version)
    for (const { atMillis, changes, id } of page.records) recent.push(id, atMillis, changes)
    if (recent.version < page.version) this.wake()
    this.waiting.notify(recent)
    recent.trim()
  }
}

/** Returns the `changes` of a `Backend`. A store without streams has no fiber and keeps no commits. */
export const make = Effect.fnUntraced(function* (
  store: PostgresStore,
  notifier: Notifier
): Effect.fn.Return<(request: ChangesRequest) => Stream.Stream<Change, StoreError>, never, Scope.Scope> {
  const start = Effect.gen(function* () {
    const follower = new Follower(store)
    store.onNewVersion = follower.wake
    yield* Effect.addFinalizer(() => Effect.sync(() => follower.close()))
    yield* notifier.watch({ namespace: store.namespace, version: follower.version, wake: follower.wake })
    yield* Effect.forkScoped(Effect.forever(follower.follow))
    return follower
  })
  const shared = yield* RcRef.make({ acquire: start })
  return (request) =>
    Stream.unwrap(
      Effect.map(store.whileOpen(RcRef.get(shared)), (follower) =>
        changesAfter(request.from, (from) => follower.next(request, from))
      )
    )
})
