/**
 * The time of a store. Every time that is stored, or compared with a stored one, comes from `storeMillis`. So processes
 * whose clocks differ still agree on when a job is due or a value expires. docs/internals/CLOCKS.md has the reasons.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { Backend, Capabilities } from "../Backend.ts"
import type { StoreClock } from "./StoreClock.ts"

/** Returns the store's clock, unless the store has none, or a fiber with `clock` has its own time. */
export const followedClock = ({ clock: ofStore }: Capabilities, clock: Clock.Clock): StoreClock | undefined =>
  ofStore?.isFollowedBy(clock) === true ? ofStore : undefined

/**
 * Returns the time of a store for a fiber with `clock`, in milliseconds since 1970. An operation calls it through
 * `tx.nowMillis`, and an effect through `storeNow`. Both first ask the store if the estimate is in doubt.
 */
export const storeMillis = (capabilities: Capabilities, clock: Clock.Clock): number =>
  followedClock(capabilities, clock)?.nowMillis() ?? clock.currentTimeMillisUnsafe()

/** Makes a call whose response has the store's time. */
export const askForTime = (backend: Backend["Service"]) => Effect.asVoid(backend.read({ keys: [], ranges: [] }))

/** Returns the time of a store for a fiber with `clock`, unless the store must be asked first. */
export const knownStoreMillis = (capabilities: Capabilities, clock: Clock.Clock): number | undefined =>
  followedClock(capabilities, clock)?.isInDoubt() === true ? undefined : storeMillis(capabilities, clock)

/** Returns the time of a store. If the store must be asked and does not respond, returns the estimate. */
export const storeNow = (backend: Backend["Service"]): Effect.Effect<number> =>
  Clock.clockWith((clock) => {
    const millis = knownStoreMillis(backend.capabilities, clock)
    return millis === undefined
      ? Effect.map(Effect.ignore(askForTime(backend)), () => storeMillis(backend.capabilities, clock))
      : Effect.succeed(millis)
  })
