/** Limits what one connection may have in flight, at the client and at the server. */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { overloaded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** The default limit of calls that one connection may have in flight. */
export const defaultMaxCalls = 10_000

type Refuse = (error: StoreError) => Effect.Effect<never, StoreError>

/** Counts the calls or streams of one connection. Beyond `max`, the next one fails with `Overloaded`. */
export class CallCounter {
  private readonly limit: string
  private readonly max: number
  private readonly side: string
  private readonly refuse: Refuse
  private readonly exempt: () => number
  private count = 0

  /**
   * `limit`: the name of the option. `side`: whether it is an option of the client or the server. `exempt`: how many of
   * the open calls don't count.
   */
  constructor(
    limit: "maxCalls" | "maxSubscriptions",
    max: number,
    side: "client" | "server",
    refuse: Refuse = Effect.fail,
    exempt: () => number = () => 0
  ) {
    this.exempt = exempt
    this.limit = limit
    this.max = max
    this.side = side
    this.refuse = refuse
  }

  /** Runs a call, and counts it until it ends. */
  call<A, R>(
    name: string,
    start: (fiber: Fiber.Fiber<unknown, unknown>) => Effect.Effect<A, StoreError, R>
  ): Effect.Effect<A, StoreError, R> {
    return Effect.suspend(() => {
      let isCounted = false
      const counted = Effect.withFiber((fiber) => {
        const refused = this.enter(name)
        if (refused !== undefined) return this.refuse(refused)
        isCounted = true
        return start(fiber)
      })
      return Effect.onExitPrimitive(counted, () => {
        if (isCounted) this.leave()
        return undefined
      })
    })
  }

  stream<A, R>(name: string, self: Stream.Stream<A, StoreError, R>): Stream.Stream<A, StoreError, R> {
    const opened = Effect.acquireRelease(
      Effect.suspend(() => {
        const refused = this.enter(name)
        return refused === undefined ? Effect.void : this.refuse(refused)
      }),
      () => Effect.sync(() => this.leave())
    )
    return Stream.unwrap(Effect.as(opened, self))
  }

  /** Counts a new call, or returns the error if the limit is reached. */
  private enter(name: string): StoreError | undefined {
    if (this.count - this.exempt() >= this.max) return tooManyCalls(name, this.limit, this.max, this.side)
    this.count++
    return undefined
  }

  private leave(): void {
    this.count--
  }
}

/** The error of a call beyond a limit. `side` is "client" or "server": where the limit is configured. */
export const tooManyCalls = (name: string, limit: string, max: number, side: string): StoreError =>
  overloaded(
    `${name} was not started: this connection has ${max} calls or streams in flight already (${limit}). Nothing was read or written. Wait until some have ended, or raise ${limit} on the ${side}`,
    { limit, max }
  )
