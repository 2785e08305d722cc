/**
 * Implements Effect's `CircuitBreaker` on a Weft store, so that all processes share the circuits.
 *
 * ```ts
 * const layer = CircuitBreaker.layer({ tripPolicy: CircuitBreaker.consecutive(5), openDuration: "30 seconds" }).pipe(
 *   Layer.provide(WeftCircuitBreaker.layerStore())
 * )
 * ```
 *
 * The store's clock decides how long a circuit is open. If the store has none, each circuit follows the fastest clock
 * that uses it.
 *
 * A call reads its circuit twice, and writes it only if its outcome changes it. So the calls of a healthy dependency
 * don't conflict with each other.
 *
 * Inside a transaction, a call counts even if the transaction then fails. Under `Tx.explain`, none does.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as CircuitBreaker from "effect/persistence/CircuitBreaker"
import * as Schema from "effect/Schema"
import { wholeMillis } from "../backend/input/durations.ts"
import { checkOptions } from "../backend/input/knownOptions.ts"
import * as Circuits from "../core/effect/circuits.ts"
import type { Step } from "../core/effect/rateLimits.ts"
import * as DMap from "../data/collections/map/DMap.ts"
import { attemptOf } from "../stm/context/currentAttempt.ts"
import { outsideTransactions } from "../stm/context/outsideTransactions.ts"
import { Store } from "../stm/store/Store.ts"
import { runnerOn, updateState, withTimestamp } from "./internal/timedStates.ts"

/** Options of `layerStore`. */
export interface Options {
  /** Name of the collection that holds the circuits. Default: `effect/circuits`. */
  readonly name?: string | undefined
  /** How long a circuit is kept after its last call or its open time. It then starts again as closed. Default: 1 hour. */
  readonly idleTimeToLive?: Duration.Input | undefined
  /** How soon another call may probe a half-open circuit if the probe's process has died. Default: 10 seconds. */
  readonly probeLease?: Duration.Input | undefined
}

const Circuit = Schema.Struct({
  state: Schema.Literals(["Closed", "Open", "HalfOpen"]),
  generation: Schema.Int,
  untilMillis: Schema.Number,
  openings: Schema.Int,
  openMillis: Schema.Number,
  streak: Schema.Int,
  outcomes: Schema.String,
  expiresMillis: Schema.Number
})

const breakerError = (reason: CircuitBreaker.CircuitBreakerErrorReason): CircuitBreaker.CircuitBreakerError =>
  new CircuitBreaker.CircuitBreakerError({ reason })

const stateOf = (key: string, circuit: Circuits.Circuit | undefined, now: number): CircuitBreaker.State => {
  if (circuit === undefined || circuit.state === "Closed") return { _tag: "Closed", key }
  const { openings: consecutiveOpenings, state, untilMillis } = circuit
  return state === "Open"
    ? { _tag: state, key, retryAfter: Duration.millis(Math.max(0, untilMillis - now)), consecutiveOpenings }
    : { _tag: state, key, probing: now < untilMillis, consecutiveOpenings }
}

const transitionOf = (key: string, { circuit, from }: Circuits.Change): CircuitBreaker.Transition | undefined => {
  if (from === circuit.state) return undefined
  if (from === "Open") return { key, from, to: "HalfOpen" }
  if (circuit.state === "Closed") return { key, from: "HalfOpen", to: "Closed" }
  return {
    key,
    from,
    to: "Open",
    retryAfter: Duration.millis(circuit.openMillis),
    consecutiveOpenings: circuit.openings
  }
}

const make = (store: Store.Shape, name: string, settings: Circuits.Settings) => {
  const circuits = DMap.make(name, { key: Schema.String, value: withTimestamp(Circuit), partitionBy: "local" })
  const run = runnerOn(store, (cause) =>
    breakerError(new CircuitBreaker.CircuitBreakerStoreError({ message: cause.message, cause }))
  )
  const update = <A>(
    key: string,
    rule: (found: Circuits.Circuit | undefined, now: number) => Step<Circuits.Circuit, A>
  ) => run(updateState(circuits, key, rule))

  /** A failed renewal is tried again at the next one, because the lease may still hold. */
  const keepLease = (key: string, generation: number) =>
    update(key, (found, now) => Circuits.renew(found, now, settings, generation)).pipe(
      Effect.catch(({ message }) =>
        Effect.as(
          Effect.logWarning(`A probe of a circuit could not renew its lease, so a second one may start. ${message}`),
          true
        )
      ),
      Effect.delay(settings.leaseMillis / 3),
      Effect.repeat({ until: (renewed) => renewed === undefined })
    )

  return CircuitBreaker.CircuitBreakerStore.of({
    admit: Effect.fnUntraced(function* (key) {
      const change = yield* update(key, (found, now) => Circuits.admit(found, now, settings))
      if (change === "probing") return yield* breakerError(new CircuitBreaker.CircuitHalfOpen({ key }))
      if (typeof change === "number")
        return yield* breakerError(new CircuitBreaker.CircuitOpen({ key, retryAfter: Duration.millis(change) }))
      const { generation, openings, state } = change.circuit
      const probe = state === "HalfOpen"
      if (probe) yield* outsideTransactions(Effect.forkScoped(keepLease(key, generation)))
      return { generation, probe, consecutiveOpenings: openings, transition: transitionOf(key, change) }
    }),
    record: ({ generation, key, openFor, outcome, tripPolicy }) =>
      Effect.withFiber((fiber) => {
        // Once an attempt must run again, its operations fail. That says nothing about the dependency.
        const counted = attemptOf(fiber)?.isAborted === true ? "Ignored" : outcome
        const call = { generation, outcome: counted, tripPolicy, openMillis: Duration.toMillis(openFor) } as const
        const recorded = update(key, (found, now) => Circuits.record(found, now, settings, call))
        return Effect.map(recorded, (change) => change && transitionOf(key, change))
      }),
    state: (key) => update(key, (found, now) => ({ result: stateOf(key, found, now) }))
  })
}

/** Provides the `CircuitBreakerStore` that `CircuitBreaker.layer` needs. Throws `RangeError` for an invalid duration. */
export const layerStore = (options: Options = {}): Layer.Layer<CircuitBreaker.CircuitBreakerStore, never, Store> => {
  checkOptions("WeftCircuitBreaker.layerStore", options, { name: true, idleTimeToLive: true, probeLease: true })
  const { idleTimeToLive = "1 hour", name = "effect/circuits", probeLease = "10 seconds" } = options
  const settings = {
    idleMillis: wholeMillis("idleTimeToLive", idleTimeToLive, 1, Infinity),
    leaseMillis: wholeMillis("probeLease", probeLease)
  }
  return Layer.effect(
    CircuitBreaker.CircuitBreakerStore,
    Effect.map(Store, (store) => make(store, name, settings))
  )
}
