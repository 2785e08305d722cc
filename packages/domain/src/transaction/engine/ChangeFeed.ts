/**
 * Wakes waiting transactions when the store reports a change of what they read. An engine has at most one stream of
 * changes. It starts with the first waiter and ends when nobody has waited for a while, because some stores keep the
 * process alive for it. After a gap in the stream, every waiter compares what it read with the store, so no wake-up is
 * lost.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import type { Change } from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Version } from "../../core/commits/Version.ts"
import { wholeNumber } from "../run/numbers.ts"
import type { AsyncReader } from "./AsyncReader.ts"
import type { AttemptState } from "./AttemptState.ts"
import type { StoreClient } from "./StoreClient.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "./timers.ts"
import type { Waiter, Waiters } from "./Waiters.ts"

/** Backoff before a broken feed resumes, in milliseconds. Doubles from the first value to the second. */
const firstRestartMillis = 5
const maxRestartMillis = 1_000

/** The feed ends after this time without waiters, in milliseconds. */
const idleMillis = 500

/**
 * The latest commits are remembered, so that a waiter that starts a little late needn't ask the store. Beyond so many
 * commits, or keys in them, the older half is forgotten.
 */
const maxRecentCommits = 512
const maxRecentKeys = 16_384

/** Backoff before a waiter is checked again after a gap, while the store is unavailable, in milliseconds. */
const gapRetryMillis = 50

/** A transaction that waits for a change. */
export interface AttemptWaiter extends Waiter {
  readonly attempt: AttemptState
  version: number
  /** Ends the wait with an error of the store. */
  readonly fail: (error: StoreError) => void
}

export class ChangeFeed {
  private readonly engine: StoreClient
  private readonly waiters: Waiters
  private readonly reader: AsyncReader
  /** Waiters were notified of all commits up to this version. -1 while there is no feed. */
  position: Version = -1
  /** The newest of these commits. All commits after the version `recentFrom` are here. */
  private readonly recent: Array<{ readonly version: Version; readonly keys: ReadonlyArray<Key> }> = []
  private recentFrom: Version = -1
  /** Number of keys in `recent`. */
  private recentKeys = 0
  private backoffMillis = firstRestartMillis

  constructor(engine: StoreClient, waiters: Waiters, reader: AsyncReader) {
    this.engine = engine
    this.waiters = waiters
    this.reader = reader
  }

  /** Starts the feed after `version`, unless it already runs. */
  start(version: Version): void {
    if (this.position >= 0) return
    this.position = version
    this.forgetRecent(version)
    this.engine.fork(this.whileAwaited)
  }

  /** Runs while there are waiters. One that arrives as it ends is seen by the last check, or starts a new feed. */
  private readonly whileAwaited: Effect.Effect<void> = Effect.suspend(() =>
    Effect.flatMap(Effect.forkChild(this.run), (running) =>
      Effect.andThen(
        inBackground(this.untilIdle),
        Effect.flatMap(Fiber.interrupt(running), () => {
          if (this.waiters.size > 0) return this.whileAwaited
          this.position = -1
          return Effect.void
        })
      )
    )
  )

  private readonly untilIdle: Effect.Effect<void> = Effect.suspend(() => {
    const { waiters } = this
    const { stats } = this.engine
    const before = stats.waits
    return Effect.flatMap(Effect.sleep(idleMillis), () =>
      waiters.size === 0 && stats.waits === before ? Effect.void : this.untilIdle
    )
  })

  private remember(version: Version, keys: ReadonlyArray<Key>): void {
    this.recent.push({ version, keys })
    this.recentKeys += keys.length
    if (this.recent.length < maxRecentCommits && this.recentKeys <= maxRecentKeys) return
    for (const dropped of this.recent.splice(0, Math.ceil(this.recent.length / 2))) {
      this.recentKeys -= dropped.keys.length
      this.recentFrom = dropped.version
    }
  }

  private forgetRecent(version: Version): void {
    this.recent.length = 0
    this.recentKeys = 0
    this.recentFrom = version
  }

  /** Whether a commit after `since` changed something that an attempt read. `undefined` if no longer known. */
  hasTouched({ journal }: Pick<AttemptState, "journal">, since: Version): boolean | undefined {
    if (this.position <= since) return false
    if (since < this.recentFrom) return undefined
    for (let i = this.recent.length - 1; i >= 0 && this.recent[i]!.version > since; i--) {
      for (const key of this.recent[i]!.keys) {
        if (journal.find(key)?.read === true) return true
        for (const { end, start } of journal.ranges ?? []) if (key >= start && key < end) return true
      }
    }
    return false
  }

  private readonly run: Effect.Effect<never> = Effect.suspend(() =>
    Effect.forever(
      Effect.flatMap(
        Effect.exit(
          Stream.runForEachArray(
            Stream.suspend(() => this.engine.backend.changes({ from: this.position, values: false })),
            (changes) => this.notifyWaiters(changes)
          )
        ),
        (exit) => {
          const backoff = this.backoffMillis
          this.backoffMillis = Math.min(backoff * 2, maxRestartMillis)
          const error = Option.getOrUndefined(Exit.findErrorOption(exit))
          // Without a feed, only reads show changes. They fail, too, if the store serves this process no more.
          const checked = error?.endsWaits === true ? this.recheckWaiters() : Effect.void
          return Effect.andThen(checked, Effect.sleep(backoff))
        }
      )
    )
  )

  private notifyWaiters(changes: ReadonlyArray<Change>): Effect.Effect<void> {
    this.backoffMillis = firstRestartMillis
    let hasGap = false
    for (const change of changes) {
      if (change._tag === "Commit") {
        if (change.version <= this.position) continue
        this.position = change.version
        const keys = change.changes.map(({ key }) => key)
        this.remember(change.version, keys)
        for (const key of keys) this.waiters.notify(change.version, key)
      } else if (change._tag === "Progress") this.position = Math.max(this.position, change.version)
      else {
        this.position = change.to
        this.forgetRecent(change.to)
        hasGap = true
      }
    }
    this.engine.changedVersion = Math.max(this.engine.changedVersion, this.position)
    return hasGap ? this.recheckWaiters() : Effect.void
  }

  /**
   * Compares each waiter's read set with the store, and wakes those whose data has changed. A waiter fails if the store
   * refuses that permanently.
   */
  private recheckWaiters(): Effect.Effect<void> {
    const { reader, waiters } = this
    return Effect.forEach(
      waiters.snapshot(),
      (waiter) => {
        // Only `waitForChange.ts` creates waiters.
        const blocked = waiter as AttemptWaiter
        const checked = Effect.retry(reader.fetcher.check(blocked.attempt), {
          schedule: Schedule.spaced(gapRetryMillis),
          while: (error) => !error.endsWaits
        })
        return Effect.match(checked, {
          onFailure: (error) => {
            if (waiters.remove(blocked)) blocked.fail(error)
          },
          onSuccess: (version) => {
            if (version === undefined) waiters.wakeNow(blocked)
            else blocked.version = version
          }
        })
      },
      { discard: true, concurrency: 16 }
    ).pipe(Effect.catchCause(() => Effect.sync(() => waiters.wakeAll())))
  }
}

/** Returns the version after which a stream of changes begins: the one given, or the present one. */
export const startOf = (
  { backend }: Pick<StoreClient, "backend">,
  from: Version | undefined
): Effect.Effect<Version, StoreError> =>
  from === undefined
    ? Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version)
    : Effect.try({
        try: () => wholeNumber("The version `from`", from),
        // `wholeNumber` throws nothing else.
        catch: (error) => error as StoreError
      })
