/**
 * A failure detector for the server's store. It notices that the store, or the majority of its Raft cluster, is
 * unreachable, so that clients can fail over to another server. The store is "late" once a probe is overdue, and "lost"
 * after the timeout `silenceMillis`.
 *
 * Clients would not notice that soon enough by themselves: their streams of changes are only silent, and their calls
 * wait. Meanwhile their sessions would end, and with them all their locks.
 *
 * The server closes no connection for that, because the store may only be busy with a long call.
 *
 * A process may have a server for each tenant. So a server without clients does not probe, and servers whose stores
 * share their connections probe round-robin (`Probe.ts`).
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import { Replica } from "@weft/backends/internal"
import { Backend } from "@weft/domain/Backend"
import { checksPerSilence, type Timeouts } from "@weft/domain/core/sessions/Timeouts"
import { endsWaits, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { Probe } from "./Probe.ts"

export interface StoreWatch {
  /** Whether the store is late with a response. Clients should prefer another server then. */
  readonly isLate: () => boolean
  /** Returns the error for new calls if the store has not responded for `silenceMillis`, and otherwise `undefined`. */
  readonly lost: () => StoreError | undefined
  /** Wraps a store so that its calls fail immediately while `lost` returns an error. */
  readonly refusing: (backend: Backend["Service"]) => Backend["Service"]
  /** Counts a client. Returns the function to call when it has left. */
  readonly addClient: () => () => void
  /**
   * Waits for the first probe after an idle period, but at most `checkMillis`. So the handshake of a client that was
   * added can tell it whether the store is late.
   */
  readonly untilCurrent: Effect.Effect<void>
  /** Registers a listener, which is called at least when the store becomes late. */
  readonly onLate: (listener: () => void) => void
  /** Waits until the server has a client. */
  readonly untilInUse: Effect.Effect<void>
}

/**
 * Watches the store of the context until the scope ends. Twice in each `silenceMillis`, it probes the store with a read
 * and with an empty commit. After the last client has left, it continues only until the store has responded.
 */
export const watchStore = Effect.fnUntraced(function* (timeouts: Timeouts) {
  const backend = yield* Backend
  const replica = yield* Effect.serviceOption(Replica)
  const read = Effect.suspend(() => backend.read({ keys: [], ranges: [] }))
  // A Raft node may serve reads from its own memory. `node.read()` also makes it ask the majority.
  const probe = Option.isSome(replica) ? Effect.andThen(Effect.ignore(replica.value.node.read()), read) : read
  const hasLeader = () => Option.isNone(replica) || replica.value.node.driver.raft.leader !== undefined
  const refusal = lostStore(Option.isSome(replica), timeouts.silenceMillis)
  let hasStopped = false
  // A Raft node always probes, because it runs timers anyway. Clients fail over to it during an election, and must not
  // wait for a first probe then.
  let clients = Option.isSome(replica) ? 1 : 0
  const inUse = Latch.makeUnsafe(clients > 0)
  const listeners = new Set<() => void>()
  const onLate = () => listeners.forEach((listener) => listener())
  const common = { timeouts, inUse, onLate, connections: () => backend.capabilities.connections?.() }
  const reads = new Probe({
    ...common,
    kind: "read",
    send: Effect.match(probe, {
      onSuccess: hasLeader,
      onFailure: (error) => {
        hasStopped = endsWaits(error)
        if (hasStopped) onLate()
        return !error.isRetryable
      }
    })
  })
  // A store may still serve reads, from a cache or a replica, while its commits hang. This one writes nothing.
  const emptyCommit = Effect.flatMap(read, ({ version }) =>
    backend.commit([{ id: undefined, resolvedBelow: 0, base: version, atMillis: 0, reads: [], ranges: [], writes: [] }])
  )
  const commits = new Probe({ ...common, kind: "commit", send: Effect.as(Effect.ignore(emptyCommit), true) })
  for (const each of [reads, commits]) yield* Effect.forkScoped(each.run)
  const lost = () => (reads.missedChecks >= checksPerSilence ? refusal : undefined)
  const unlessLost = <A>(call: () => Effect.Effect<A, StoreError>) =>
    lost() === undefined ? call() : Effect.fail(refusal)
  return {
    // Commits queue under load, so they get more time.
    isLate: () => reads.missedChecks > 0 || commits.missedChecks >= checksPerSilence / 2 || hasStopped,
    lost,
    addClient: () => {
      clients++
      inUse.openUnsafe()
      return () => {
        if (--clients === 0) inUse.closeUnsafe()
      }
    },
    untilCurrent: reads.isCurrent.await,
    untilInUse: inUse.await,
    onLate: (listener) => void listeners.add(listener),
    refusing: (store) => ({
      ...store,
      read: (request) => unlessLost(() => store.read(request)),
      commit: (requests) => unlessLost(() => store.commit(requests)),
      outcome: (id) => unlessLost(() => store.outcome(id))
    })
  } satisfies StoreWatch as StoreWatch
})

const lostStore = (isRaft: boolean, millis: number): StoreError => {
  const message = isRaft
    ? `The server has had no leader for more than ${millis} ms. Nothing was read or written. Check that it reaches a majority of its cluster`
    : `The server's store has not responded for more than ${millis} ms. Nothing was read or written. Check that the store is running and reachable from the server`
  return unavailable(message, { code: "StoreLost" })
}
