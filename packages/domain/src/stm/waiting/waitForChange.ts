/**
 * The wait of `Tx.retry` and of live queries: until something that an attempt read has changed since its snapshot, or the
 * store has a new epoch. A change between the read and the wait counts too.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { sleepUntil } from "../../backend/time/timers.ts"
import { racesOf } from "../interop/races.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { NothingToWaitFor, WaitInReadOnly } from "../kernel/defects.ts"
import { SyncReader } from "../memory/SyncReader.ts"
import { AsyncReader } from "../reads/AsyncReader.ts"
import type { AttemptWaiter, ChangeFeed, ChangeFeeds } from "./ChangeFeed.ts"
import type { EndOfWait } from "./OnWait.ts"
import type { Waiters } from "./Waiters.ts"

/** The engine, as a wait uses it. */
interface Engine extends StoreClient {
  readonly reader: SyncReader | AsyncReader
  readonly waiters: Waiters
  readonly changeFeeds: ChangeFeeds | undefined
  watchChanges(): void
}

/**
 * Whether nothing can ever end a wait of this attempt, because it has read nothing and has set no time to wake
 * (`TxView.wakeAt`).
 */
const waitsForNothing = ({ journal, version, wakeMillis }: Attempt): boolean =>
  wakeMillis === Number.POSITIVE_INFINITY &&
  (version < 0 || (journal.ranges === undefined && !journal.entries.some((entry) => entry.read)))

/** Returns the defect of an attempt that has asked to wait, if that wait could hang. */
export const refusalOfWait = (attempt: Attempt): Error | undefined => {
  if (attempt.transaction.options.readOnly === true) return new WaitInReadOnly(attempt.label)
  return waitsForNothing(attempt) ? new NothingToWaitFor(attempt.label) : racesOf(attempt)?.refusalOfWait
}

/** Waits until something read has changed. All commits that the attempt has read from must have an outcome. */
export const waitForChange = (engine: Engine, attempt: Attempt): Effect.Effect<void, StoreError> => {
  const commit = waitForCommit(engine, attempt)
  const wait = attempt.duringWait === undefined ? commit : Effect.raceAllFirst([commit, ...attempt.duringWait.values()])
  if (attempt.wakeMillis === Number.POSITIVE_INFINITY) return wait
  // Something becomes visible by time (`TxView.wakeAt`), so the wait ends then at the latest.
  return Effect.raceFirst(wait, sleepUntil(engine.backend, attempt.wakeMillis, attempt.clockMillis))
}

/**
 * Returns an effect that finds out when an attempt's wait ends (`OnWait.ts`). It also works after the wait was
 * interrupted.
 */
export const endOfWait = ({ reader }: Engine, attempt: Attempt): EndOfWait => {
  const isChanged = AsyncReader.is(reader)
    ? Effect.map(reader.check(attempt), (version) => version === undefined)
    : Effect.sync(() => reader.isChanged(attempt))
  return Effect.map(isChanged, (isOver) => (isOver ? 0 : attempt.wakeMillis))
}

const waitForCommit = (engine: Engine, attempt: Attempt): Effect.Effect<void, StoreError> => {
  if (attempt.snapshot.state === "empty") return Effect.never
  const { reader } = engine
  return AsyncReader.is(reader)
    ? waitForReportedCommit(engine, reader, attempt)
    : waitForCommitInMemory(engine, attempt)
}

const waiterOf = (
  attempt: Attempt,
  feed: ChangeFeed | undefined,
  version: number,
  wake: () => void,
  fail: (error: StoreError) => void
): AttemptWaiter => ({
  attempt,
  feed,
  keys: attempt.journal.entries.filter((entry) => entry.read).map((entry) => entry.key),
  ranges: attempt.journal.ranges ?? [],
  version,
  wakes: attempt.wakes,
  wake,
  fail
})

const waitForCommitInMemory = (engine: Engine, attempt: Attempt): Effect.Effect<void, StoreError> =>
  Effect.callback<void, StoreError>((resume) => {
    // The check and the registration are one synchronous step, so no change is missed between them. A closed store
    // would never wake the waiter, so the wait ends immediately, and the next read fails.
    if (engine.isClosed || (SyncReader.is(engine.reader) && engine.reader.isChanged(attempt))) {
      resume(Effect.void)
      return undefined
    }
    engine.watchChanges()
    const waiter = waiterOf(
      attempt,
      undefined,
      engine.sync!.version,
      () => resume(Effect.void),
      (error) => resume(Effect.fail(error))
    )
    engine.waiters.add(waiter)
    return Effect.sync(() => {
      engine.waiters.remove(waiter)
    })
  })

const waitForReportedCommit = (
  engine: Engine,
  reader: AsyncReader,
  attempt: Attempt
): Effect.Effect<void, StoreError> =>
  Effect.flatMap(awaitFeed(engine, attempt), (isTouched) => {
    if (isTouched) return Effect.void
    // The feed has evicted some commits since the snapshot. So the store checks the read set once. If nothing has
    // changed, that moves the snapshot forward, and the wait begins again.
    return Effect.flatMap(reader.check(attempt), (version) =>
      version === undefined ? Effect.void : waitForReportedCommit(engine, reader, attempt)
    )
  })

/** Waits until the feed shows a change. Returns `false` if it doesn't remember all commits since the snapshot. */
const awaitFeed = (engine: Engine, attempt: Attempt): Effect.Effect<boolean, StoreError> =>
  Effect.callback<boolean, StoreError>((resume) => {
    const changeFeed = engine.changeFeeds!.feedFor(attempt.journal)
    // The check and the registration are one step, so no change is missed between them.
    changeFeed.start(attempt.version)
    const isTouched = engine.isClosed || changeFeed.hasTouched(attempt, attempt.version)
    if (isTouched !== false) {
      resume(Effect.succeed(isTouched === true))
      return undefined
    }
    const version = Math.max(attempt.version, changeFeed.position)
    const release = changeFeed.retain()
    const end = (result: Effect.Effect<boolean, StoreError>) => {
      release()
      resume(result)
    }
    const waiter = waiterOf(
      attempt,
      changeFeed,
      version,
      () => end(Effect.succeed(true)),
      (error) => end(Effect.fail(error))
    )
    engine.waiters.add(waiter)
    return Effect.sync(() => {
      release()
      engine.waiters.remove(waiter)
    })
  })
