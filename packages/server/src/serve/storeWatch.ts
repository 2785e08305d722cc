/**
 * Notices that a server has lost its store, or the majority of its Raft cluster. Clients would not notice it soon
 * enough: streams of changes are silent, and calls wait. So their sessions would end, and with them all their locks.
 *
 * The server closes no connection for that, because the store may only be busy with a long call.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { Replica } from "@weft/backends/internal"
import { Backend } from "@weft/domain/Backend"
import { checksPerSilence, type Timeouts } from "@weft/domain/core/sessions/Timeouts"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { lostStoreName } from "../protocol/protocolError.ts"

export interface StoreWatch {
  /** Whether the store is late with a response. Clients should prefer another server then. */
  readonly isLate: () => boolean
  /** Returns a store that refuses new calls at once, while the real one has been silent for `silenceMillis`. */
  readonly refusing: (backend: Backend["Service"]) => Backend["Service"]
}

/** Asks the store of the context for its version, twice in `silenceMillis`, until the scope ends. */
export const watchStore = Effect.fnUntraced(function* ({ checkMillis, silenceMillis }: Timeouts) {
  const backend = yield* Backend
  const replica = yield* Effect.serviceOption(Replica)
  const read = Effect.suspend(() => backend.read({ keys: [], ranges: [] }))
  // A node may answer reads from its own memory, without a majority.
  const probe = Option.isSome(replica) ? Effect.andThen(Effect.ignore(replica.value.node.read()), read) : read
  const hasLeader = () => Option.isNone(replica) || replica.value.node.driver.raft.leader !== undefined
  const refusal = lostStore(Option.isSome(replica), silenceMillis)
  let missedChecks = 0
  let hasStopped = false
  const count = Effect.forever(
    Effect.delay(
      Effect.sync(() => void missedChecks++),
      checkMillis
    )
  )
  const isAnswered = Effect.match(probe, {
    onSuccess: hasLeader,
    onFailure: (error) => {
      hasStopped = error.endsWaits
      return !error.isRetryable
    }
  })
  const untilAnswered: Effect.Effect<void> = Effect.flatMap(isAnswered, (yes) =>
    yes ? Effect.void : Effect.delay(untilAnswered, checkMillis)
  )
  const round = Effect.map(Effect.raceFirst(untilAnswered, count), () => void (missedChecks = 0))
  yield* Effect.forkScoped(Effect.forever(Effect.delay(Effect.ignoreCause(round), silenceMillis / 2)))
  const isLost = () => missedChecks >= checksPerSilence
  return {
    isLate: () => missedChecks > 0 || hasStopped,
    refusing: (store) => ({
      ...store,
      read: (request) => (isLost() ? refusal : store.read(request)),
      commit: (requests) => (isLost() ? refusal : store.commit(requests)),
      outcome: (id) => (isLost() ? refusal : store.outcome(id))
    })
  } satisfies StoreWatch as StoreWatch
})

const lostStore = (isRaft: boolean, millis: number): Effect.Effect<never, StoreError> => {
  const message = isRaft
    ? `The server has had no leader for more than ${millis} ms. Nothing was read or written. Check that it reaches a majority of its cluster`
    : `The store of the server has not answered for more than ${millis} ms. Nothing was read or written. Check that the store runs, and that the server reaches it`
  const cause = Object.assign(new Error(message), { name: lostStoreName })
  return Effect.fail(unavailable(message, { cause }))
}
