/**
 * Makes tests of a storage service of Effect, such as `KeyValueStore`. Each test uses the service in two processes that
 * share their data.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { TestClock } from "effect/testing"
import { it } from "@effect/vitest"

export interface Options<S> {
  /** The service in two processes, or two instances of it. They share their data, and nothing else has it. */
  readonly processes: Effect.Effect<readonly [Context.Context<S>, Context.Context<S>], unknown, Scope.Scope>
}

/** Sleeps of less than this many milliseconds are real, so that the pauses between attempts end. */
const shortMillis = 500

const withShortSleeps = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateService(self, Clock.Clock, (clock) => ({
    ...clock,
    sleep: (duration) =>
      Duration.toMillis(duration) < shortMillis ? TestClock.withLive(Effect.sleep(duration)) : clock.sleep(duration)
  }))

/**
 * Returns a function that registers a test (a law) of the service. `run` gets the service of both processes. Its clock
 * is simulated (`TestClock`), and that of the stores is real.
 */
export const lawsFor =
  <Id, S>(service: Context.Key<Id, S>, { processes }: Options<Id>) =>
  (title: string, run: (a: S, b: S) => Effect.Effect<void, unknown, Scope.Scope>): void =>
    it.live(
      title,
      () =>
        Effect.flatMap(processes, ([a, b]) =>
          Effect.provide(withShortSleeps(run(Context.get(a, service), Context.get(b, service))), TestClock.layer())
        ),
      180_000
    )
