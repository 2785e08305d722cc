/**
 * Recovers what dead processes held, in a process that never waits, but only polls a queue or tries a lock. Such a
 * process may have no session, so it observes no others. It may also end long before a lease is over. So when it closes
 * its store, it records which heartbeats it has seen, and a later process can tell that they have not changed.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import { encodePart } from "../core/keys/KeyCodec.ts"
import * as Cells from "../core/sessions/SessionCells.ts"
import { afterSighting, type Sighting } from "../core/sessions/Sightings.ts"
import { timeoutsOf } from "../core/sessions/Timeouts.ts"
import type { Engine } from "../transaction/engine/Engine.ts"
import type { StoreKey } from "../transaction/engine/StoreKey.ts"
import { isHostClock } from "../backend/hostClock.ts"
import { inBackground } from "../transaction/engine/timers.ts"
import * as Operation from "../transaction/run/Operation.ts"
import type { TxView } from "../transaction/run/TxView.ts"
import * as Sessions from "./Sessions.ts"
import { sharedByCopies } from "../backend/copies.ts"

const { failoverMillis, leaseMillis: defaultLeaseMillis } = timeoutsOf()

const heartbeatsOf = ({ user }: Engine) => Cells.rangeOf(Cells.prefixes.heartbeat, user)

/**
 * The engines that are observing the sessions now. `lookingAtClose` has those that will run `lookOnce` when they close.
 */
const observing = sharedByCopies("observing", () => new WeakSet<object>())
const lookingAtClose = sharedByCopies("lookingAtClose", () => new WeakSet<object>())

/**
 * Call it in a take or a request that does not wait. The process then observes the others in the background,
 * if there are any. Adds nothing to the transaction.
 */
export const recoverAbandoned = <Id>(tx: TxView, store: StoreKey<Id>): void => {
  const engine = tx.store as Engine
  if (observing.has(engine) || engine.isClosing) return
  observing.add(engine)
  const shape = { capabilities: engine.backend.capabilities, engine }
  const provided = <A, E>(self: Effect.Effect<A, E, Id>) => Effect.provideService(self, store, shape)
  const observe = Effect.gen(function* () {
    // A process that ends within this time only runs `lookOnce` when it closes. If there is no session to observe, the
    // sleep also limits how often this is checked.
    yield* Effect.sleep(defaultLeaseMillis / 16)
    const { ranges } = yield* engine.backend.read({ keys: [], ranges: [{ ...heartbeatsOf(engine), limit: 1 }] })
    if (ranges[0]!.length > 0) yield* Sessions.observe(store)
  })
  const ended = Effect.sync(() => void observing.delete(engine))
  engine.fork(inBackground(provided(Effect.ensuring(Effect.ignore(observe), ended))))
  if (lookingAtClose.has(engine) || shape.capabilities.reach === "process") return
  lookingAtClose.add(engine)
  // A sighting is compared with the clock of a later process. That works only for the host's clock, not for a simulated
  // clock.
  const look = Clock.clockWith((clock) =>
    isHostClock(clock) ? Effect.ignore(Effect.timeoutOption(provided(lookOnce(store)), failoverMillis)) : Effect.void
  )
  engine.fork(Scope.addFinalizer(engine.scope, look), true)
}

const Stored = Schema.fromJsonString(
  Schema.Array(Schema.Struct({ heartbeat: Schema.Finite, monotonicMillis: Schema.Finite, originMillis: Schema.Finite }))
)

/**
 * Records a *sighting* of each session: its heartbeat, and when it was seen. Removes the sessions that an earlier
 * process saw with the same heartbeat a lease ago. Costs one read if there is no session.
 */
export const lookOnce = Effect.fnUntraced(function* <Id>(store: StoreKey<Id>) {
  const { engine } = yield* store
  const clock = yield* Clock.Clock
  const monotonic = () => Number(clock.monotonicTimeNanosUnsafe()) / 1e6
  // The heartbeat may have changed at any moment during the read. So the time of the read is measured, and added to the
  // lease.
  const beforeMillis = monotonic()
  const { ranges } = yield* engine.backend.read({ keys: [], ranges: [heartbeatsOf(engine)] })
  const monotonicMillis = monotonic()
  const originMillis = clock.currentTimeMillisUnsafe() - monotonicMillis
  yield* Effect.forEach(
    ranges[0]!,
    ({ cell, key }) => {
      const sid = Cells.trySidOf(key, Cells.prefixes.heartbeat)
      if (sid === undefined) return Effect.void
      const now = { heartbeat: Cells.heartbeatOf(cell.value), monotonicMillis, originMillis }
      return Effect.flatMap(
        Operation.make(store, "session.sight", (tx) => sight(tx, sid, now, monotonicMillis - beforeMillis)),
        (hasExpired) => (hasExpired ? Sessions.remove(store, sid, now.heartbeat) : Effect.succeed(false))
      )
    },
    { concurrency: 64, discard: true }
  )
})

/**
 * Records a sighting of a session, and returns whether the session has expired. The sightings are stored as a cleanup
 * action that does nothing, so they disappear with the session.
 */
const sight = (tx: TxView, sid: string, now: Sighting, readMillis: number): boolean => {
  const exists = tx.get(Cells.existsKey(sid))
  if (exists === undefined) return false
  const key = Cells.cleanupPrefix(sid) + encodePart("sightings")
  const value = tx.get(key)
  const action = value === undefined ? undefined : Cells.cleanupOf(value)
  const earlier = action?.kind === "remove" ? Schema.decodeUnknownOption(Stored)(action.nonce) : Option.none()
  const leaseMillis = (Cells.leaseOf(exists) ?? defaultLeaseMillis) + readMillis
  const next = afterSighting(
    Option.getOrElse(earlier, () => []),
    now,
    leaseMillis
  )
  if (typeof next === "object")
    tx.set(key, Cells.cleanupValue({ kind: "remove", keys: [], nonce: Schema.encodeSync(Stored)(next) }))
  return next === "expired"
}
