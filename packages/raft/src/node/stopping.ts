/** The steps of a Raft node's graceful shutdown: it catches up, transfers leadership, and saves a snapshot. */
import * as Effect from "effect/Effect"
import { errorText } from "../core/clients/Replica.ts"
import { majority } from "../core/election/Quorum.ts"
import type { NodeId, StateMachine } from "../core/Types.ts"
import type { Cancel, Driver } from "../driver/Driver.ts"
import type { Connections } from "../Transport.ts"
import { inRealTime } from "./NodeRequests.ts"

/** The longest wait for the last commands, in ticks. */
const MAX_CATCH_UP_TICKS = 10

/** Waits for a callback. Returns `None` after `millis`, even in a finalizer. */
const awaitCallback = <A>(millis: number, start: (done: (result?: A) => void) => Cancel) =>
  Effect.callback<A | undefined>((resume) => Effect.sync(start((result) => resume(Effect.succeed(result))))).pipe(
    Effect.timeoutOption(millis),
    inRealTime
  )

/**
 * Does a linearizable read before the last snapshot. A follower learns of a commit only with the next message, so its
 * snapshot could lack an acknowledged command. The read brings it that command. If this node leads, the read tells its
 * followers of the last commits.
 */
const catchUp = (driver: Driver, connections: Connections, tickMillis: number): Effect.Effect<void> => {
  const { configuration, id, leader } = driver.raft
  const { voters } = configuration.configuration
  const isReached = (node: NodeId) => node === id || connections.isConnected(node)
  if (leader === undefined || !isReached(leader) || voters.filter(isReached).length < majority(voters.length))
    return Effect.void
  return Effect.asVoid(awaitCallback(MAX_CATCH_UP_TICKS * tickMillis, (done) => driver.read("readIndex", done)))
}

/** The most up-to-date voter among those that can be reached. Leader only. */
const successorOf = ({ raft }: Driver, connections: Connections): NodeId | undefined => {
  const { configuration, peers } = raft.snapshot()
  const { voters } = configuration.configuration
  const candidates = peers.filter(({ id }) => voters.includes(id) && connections.isConnected(id))
  return candidates.toSorted((a, b) => b.match - a.match)[0]?.id
}

/** Transfers leadership if possible, then ends the driver. Does not wait for a successor that is lost. */
const stopDriver = (driver: Driver, connections: Connections, tickMillis: number): Effect.Effect<void> =>
  Effect.callback((resume) => {
    const successor = driver.raft.role === "leader" ? successorOf(driver, connections) : undefined
    const end = (): void => {
      clearInterval(watch)
      driver.end()
      resume(Effect.void)
    }
    const watch = setInterval(() => {
      if (successor === undefined || !connections.isConnected(successor)) end()
    }, tickMillis)
    if (successor === undefined || driver.ended) end()
    else driver.transfer(successor, end)
  })

/** Saves the state of a driver that has ended. A failure loses nothing, so it only warns. */
const saveSnapshot = (driver: Driver, maxMillis: number, warn: (text: string) => void): Effect.Effect<void> =>
  Effect.map(
    awaitCallback(maxMillis, (done) => driver.saveAfterEnd(done)),
    (result) => {
      const failure =
        result._tag === "Some" ? result.value : `it took longer than stopSnapshotTimeout (${maxMillis} ms)`
      if (failure === undefined) return
      warn(`it stopped without a snapshot, so its next start applies the log again: ${errorText(failure)}`)
    }
  )

interface StopOptions {
  readonly machine: StateMachine
  readonly tickMillis: number
  readonly stopSnapshotMillis: number
  readonly warn: (text: string) => void
}

/** Ends the driver. Returns the effect that saves its last snapshot, if the state machine wants one. */
export const stopGracefully = Effect.fnUntraced(function* (
  driver: Driver,
  connections: Connections,
  { machine, stopSnapshotMillis, tickMillis, warn }: StopOptions
) {
  const wantsSnapshot = () => stopSnapshotMillis > 0 && machine.wantsSnapshot?.("stop") === true
  if (wantsSnapshot()) yield* catchUp(driver, connections, tickMillis)
  yield* stopDriver(driver, connections, tickMillis)
  return wantsSnapshot() ? saveSnapshot(driver, stopSnapshotMillis, warn) : Effect.void
})
