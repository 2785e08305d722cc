/**
 * Notices that a server has lost its store, or the majority of its Raft cluster, so that it can send its clients to
 * another server.
 *
 * Clients would not notice that soon enough by themselves: their streams of changes are only silent, and their calls
 * wait. Meanwhile their sessions would end, and with them all their locks.
 *
 * The server closes no connection for that, because the store may only be busy with a long call.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { Replica } from "@weft/backends/internal"
import { Backend } from "@weft/domain/Backend"
import { checksPerSilence, type Timeouts } from "@weft/domain/core/sessions/Timeouts"
import { endsWaits, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

export interface StoreWatch {
  /** Whether the store is late with a response. Clients should prefer another server then. */
  readonly isLate: () => boolean
  /** Returns the error for new calls if the store has not answered for `silenceMillis`, and otherwise `undefined`. */
  readonly lost: () => StoreError | undefined
  /** Wraps a store so that its calls fail at once while `lost` returns an error. */
  readonly refusing: (backend: Backend["Service"]) => Backend["Service"]
}

/**
 * Watches the store of the context until the scope ends. Twice in each `silenceMillis`, it probes the store with a read
 * and with an empty commit. It begins no probe while `isIdle`, but goes on with one that has no answer yet.
 */
export const watchStore = Effect.fnUntraced(function* (timeouts: Timeouts, isIdle = () => false) {
  const backend = yield* Backend
  const replica = yield* Effect.serviceOption(Replica)
  const read = Effect.suspend(() => backend.read({ keys: [], ranges: [] }))
  // A Raft node may answer reads from its own memory. `node.read()` also makes it ask the majority.
  const probe = Option.isSome(replica) ? Effect.andThen(Effect.ignore(replica.value.node.read()), read) : read
  const hasLeader = () => Option.isNone(replica) || replica.value.node.driver.raft.leader !== undefined
  const refusal = lostStore(Option.isSome(replica), timeouts.silenceMillis)
  let hasStopped = false
  const reads = yield* missedChecksOf(
    Effect.match(probe, {
      onSuccess: hasLeader,
      onFailure: (error) => {
        hasStopped = endsWaits(error)
        return !error.isRetryable
      }
    }),
    timeouts,
    isIdle
  )
  // A store may still answer reads, from a cache or a replica, while its commits hang. This one writes nothing.
  const emptyCommit = Effect.flatMap(read, ({ version }) =>
    backend.commit([{ id: undefined, resolvedBelow: 0, base: version, atMillis: 0, reads: [], ranges: [], writes: [] }])
  )
  const commits = yield* missedChecksOf(Effect.as(Effect.ignore(emptyCommit), true), timeouts, isIdle)
  const lost = () => (reads() >= checksPerSilence ? refusal : undefined)
  const unlessLost = <A>(call: () => Effect.Effect<A, StoreError>) =>
    lost() === undefined ? call() : Effect.fail(refusal)
  return {
    // Commits queue under load, so they get more time.
    isLate: () => reads() > 0 || commits() >= checksPerSilence / 2 || hasStopped,
    lost,
    refusing: (store) => ({
      ...store,
      read: (request) => unlessLost(() => store.read(request)),
      commit: (requests) => unlessLost(() => store.commit(requests)),
      outcome: (id) => unlessLost(() => store.outcome(id))
    })
  } satisfies StoreWatch as StoreWatch
})

/**
 * Repeats a probe in the background. Returns a function that tells for how many intervals of `checkMillis` the present
 * probe has been without an answer.
 */
const missedChecksOf = (
  isAnswered: Effect.Effect<boolean>,
  { checkMillis, silenceMillis }: Timeouts,
  isIdle: () => boolean
) => {
  let missedChecks = 0
  const count = Effect.forever(
    Effect.delay(
      Effect.sync(() => void missedChecks++),
      checkMillis
    )
  )
  const untilAnswered: Effect.Effect<void> = Effect.flatMap(isAnswered, (yes) =>
    yes ? Effect.void : Effect.delay(untilAnswered, checkMillis)
  )
  const tick = Effect.map(Effect.raceFirst(untilAnswered, count), () => void (missedChecks = 0))
  const unlessIdle = Effect.suspend(() => (isIdle() ? Effect.void : Effect.ignoreCause(tick)))
  const ticks = Effect.forever(Effect.delay(unlessIdle, silenceMillis / 2))
  return Effect.as(Effect.forkScoped(ticks), () => missedChecks)
}

const lostStore = (isRaft: boolean, millis: number): StoreError => {
  const message = isRaft
    ? `The server has had no leader for more than ${millis} ms. Nothing was read or written. Check that it reaches a majority of its cluster`
    : `The store of the server has not answered for more than ${millis} ms. Nothing was read or written. Check that the store runs, and that the server reaches it`
  return unavailable(message, { code: "StoreLost" })
}
