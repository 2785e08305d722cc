/**
 * Decides how long a client waits before its next attempt to connect.
 *
 * The first attempt comes immediately, and the backoff then doubles up to the usual limit. An idle browser client, or a
 * client whose login has ended, waits longer than that. `hurry` ends this extra wait, for example when a call needs the
 * connection.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Random from "effect/Random"
import type * as Scope from "effect/Scope"

const firstMillis = 20

/**
 * The longest backoff after a refused login, in milliseconds. A browser client whose login has ended may stay open for
 * days.
 */
const maxLoginMillis = 30_000

/**
 * Thousands of idle browser clients must not each try to connect twice a second, nor all reconnect together to a server
 * that has just started. So a browser client waits for this share of the outage so far, up to `maxBrowserMillis`. After
 * a short outage, it still reconnects as quickly as other clients.
 */
const shareOfOutage = 1 / 4
const maxBrowserMillis = 10_000

/**
 * Events that shorten the backoff: the network is back, or the user looks at the page again, perhaps after a login in
 * another tab.
 */
const browserEvents = ["online", "visibilitychange"]

export class Backoff {
  /** See `Transport`. */
  private readonly browser: Partial<EventTarget> | undefined
  /** The attempts since the last stable connection, and the total time waited between them. */
  private attempts = 0
  private waitedMillis = 0
  private readonly hurried = Latch.makeUnsafe()

  constructor(browser: Partial<EventTarget> | undefined) {
    this.browser = browser
  }

  /** Called when a connection has proved stable. Returns whether `hurry` was called since the last time. */
  reset(): boolean {
    this.attempts = this.waitedMillis = 0
    return this.hurried.closeUnsafe()
  }

  /** Cuts the present or the next wait down to the usual backoff. */
  readonly hurry = (): void => void this.hurried.openUnsafe()

  /** Calls `hurry` on each of `browserEvents`, until the scope ends. */
  get listen(): Effect.Effect<void, never, Scope.Scope> {
    return Effect.acquireRelease(
      Effect.sync(() => browserEvents.forEach((name) => this.browser?.addEventListener?.(name, this.hurry))),
      () => Effect.sync(() => browserEvents.forEach((name) => this.browser?.removeEventListener?.(name, this.hurry)))
    )
  }

  /** `usualMillis`: the longest backoff of a client that needs its server. */
  wait(usualMillis: number, needsLogin: boolean): Effect.Effect<void> {
    const doubled = firstMillis * 2 ** this.attempts
    if (this.attempts++ === 0) return Effect.void
    const browserMillis = this.browser === undefined ? 0 : Math.min(maxBrowserMillis, this.waitedMillis * shareOfOutage)
    const short = Math.min(usualMillis, doubled)
    const long = Math.max(short, needsLogin ? Math.min(maxLoginMillis, doubled) : browserMillis)
    return Effect.gen({ self: this }, function* () {
      const jitter = 0.5 + (yield* Random.next) / 2
      yield* Effect.sleep(short * jitter)
      const isHurried =
        long > short && (yield* Effect.timeoutOption(this.hurried.await, (long - short) * jitter))._tag === "Some"
      this.hurried.closeUnsafe()
      this.waitedMillis += (isHurried ? short : long) * jitter
    })
  }
}
