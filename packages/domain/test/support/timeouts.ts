/**
 * Leases and time limits for tests on the real clock. A busy machine may stall a process for longer than any default.
 * So a test takes them from here, unless it tests their expiry.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { Backend } from "../../src/backend/Backend.ts"
import { Lease } from "../../src/data/sessions/SessionEnd.ts"
import { Store, type StoreOptions } from "../../src/stm/store/Store.ts"

/** As long as a slow test may take, and the longest lease that a server grants. */
export const generousMillis = 600_000

/** For a wait whose failure says what hangs. It ends before the time limit of its test, which would say nothing. */
export const hangMillis = generousMillis / 2

export const longLease: Layer.Layer<never> = Layer.succeed(Lease, generousMillis)

export const withLongLease = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.provideService(self, Lease, generousMillis)

/** Like `Store.layer`, but the store and its callers have the long lease. */
export const longLeaseStore = <E, R>(backend: Layer.Layer<Backend, E, R>, options?: StoreOptions) =>
  Layer.provideMerge(Store.layer(backend, options), longLease)
