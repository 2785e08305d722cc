/**
 * Helps remote operations that take a function, such as `modify`. The function runs on the client, and its result is
 * written only if the value has not changed meanwhile. Otherwise everything is retried.
 *
 * If n callers raced for one key, they would need n² attempts. So the callers on one connection run one at a time, and
 * a caller that conflicts with other clients backs off.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import * as MutableHashMap from "effect/MutableHashMap"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { isOutage, overloaded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { OwnConnection } from "../../client/ownConnection.ts"
import type { Remote, RemoteShape } from "../../client/Remote.ts"
import type { Stub } from "../Kind.ts"

/** Maximum number of attempts of one operation. */
const maxSwapAttempts = 1_000

/** This many attempts follow each other immediately. Later ones wait for a random time, up to `maxBackoffMillis`. */
const attemptsWithoutBackoff = 3
const maxBackoffMillis = 64

/** For each connection and key, the callers in their order. */
const queues = sharedByCopies(
  "remoteUpdates",
  () => new WeakMap<RemoteShape, MutableHashMap.MutableHashMap<unknown, Set<Latch.Latch>>>()
)

/** Runs an update after the earlier ones of this connection with the same key. */
const oneAtATime = <A>(connection: OwnConnection, key: unknown, update: Effect.Effect<A, StoreError, Remote>) =>
  Effect.acquireUseRelease(
    Effect.map(connection, (remote) => {
      const all = queues.get(remote) ?? MutableHashMap.empty()
      queues.set(remote, all)
      const queue = Option.getOrElse(MutableHashMap.get(all, key), () => new Set<Latch.Latch>())
      MutableHashMap.set(all, key, queue)
      const isFirst = Latch.makeUnsafe(queue.size === 0)
      return { all, queue: queue.add(isFirst), isFirst }
    }),
    ({ isFirst }) => Effect.andThen(isFirst.await, update),
    ({ all, queue, isFirst }, exit) =>
      Effect.suspend(() => {
        queue.delete(isFirst)
        if (queue.size === 0) MutableHashMap.remove(all, key)
        // After an outage error, all waiting callers start together. Otherwise each caller would wait until all earlier
        // callers have timed out in turn.
        const wakesAll = Option.exists(Exit.findErrorOption(exit), isOutage)
        const [first] = queue
        return Effect.forEach(wakesAll ? [...queue] : first === undefined ? [] : [first], (next) => next.open)
      })
  )

/** Backs off after this many attempts have conflicted with other clients. Fails after `maxSwapAttempts`. */
export const beforeAttempt = (name: string, conflicts: number): Effect.Effect<void, StoreError> => {
  if (conflicts < attemptsWithoutBackoff) return Effect.void
  if (conflicts < maxSwapAttempts)
    return Effect.flatMap(Random.next, (share) => Effect.sleep(share * Math.min(2 ** conflicts, maxBackoffMillis)))
  return overloaded(
    `${name} changed during each of ${maxSwapAttempts} attempts to replace it. Nothing was written; do this in a transaction on the server`,
    { limit: "maxSwapAttempts", max: maxSwapAttempts }
  )
}

/**
 * Repeats `read` and `write` until `write` finds the value unchanged, and returns the last value read. `key` says which
 * part of the collection it updates.
 */
export const retryUntilWritten = <A>(
  { connection, name }: Pick<Stub<never>, "connection" | "name">,
  read: Effect.Effect<A, StoreError, Remote>,
  write: (seen: A) => Effect.Effect<boolean, StoreError, Remote>,
  key?: unknown
): Effect.Effect<A, StoreError, Remote> =>
  oneAtATime(
    connection,
    [name, key],
    Effect.gen(function* () {
      for (let conflicts = 0; ; conflicts++) {
        yield* beforeAttempt(name, conflicts)
        const seen = yield* read
        if (yield* write(seen)) return seen
      }
    })
  )
