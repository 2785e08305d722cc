/** Limits what one connection may have in flight, at the client and at the server. */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import * as StoreError from "@weft/domain/StoreError"

/** Calls that one connection may have in flight, if nothing else is said. */
export const defaultMaxCalls = 10_000

/** Counts the calls or streams of one connection. Beyond `max`, the next one fails with `LimitExceeded`. */
export class Open {
  readonly #limit: string
  readonly #max: number
  readonly #side: string
  #count = 0

  /** `limit`: the name of the option. `side`: who has this option. */
  constructor(limit: "maxCalls" | "maxSubscriptions", max: number, side: "client" | "server") {
    this.#limit = limit
    this.#max = max
    this.#side = side
  }

  /** Runs a call, and counts it until it ends. */
  call<A, R>(
    name: string,
    start: (fiber: Fiber.Fiber<unknown, unknown>) => Effect.Effect<A, StoreError.StoreError, R>
  ): Effect.Effect<A, StoreError.StoreError, R> {
    return Effect.suspend(() => {
      let isCounted = false
      const counted = Effect.withFiber((fiber) => {
        const refused = this.#enter(name)
        if (refused !== undefined) return Effect.fail(refused)
        isCounted = true
        return start(fiber)
      })
      return Effect.onExitPrimitive(counted, () => {
        if (isCounted) this.#leave()
        return undefined
      })
    })
  }

  stream<A, R>(
    name: string,
    self: Stream.Stream<A, StoreError.StoreError, R>
  ): Stream.Stream<A, StoreError.StoreError, R> {
    const opened = Effect.acquireRelease(
      Effect.suspend(() => {
        const refused = this.#enter(name)
        return refused === undefined ? Effect.void : Effect.fail(refused)
      }),
      () => Effect.sync(() => this.#leave())
    )
    return Stream.unwrap(Effect.as(opened, self))
  }

  /** Counts one more, or returns why it may not start. */
  #enter(name: string): StoreError.StoreError | undefined {
    if (this.#count >= this.#max) return this.#exceeded(name)
    this.#count++
    return undefined
  }

  #leave(): void {
    this.#count--
  }

  #exceeded(name: string): StoreError.StoreError {
    return StoreError.make(
      new StoreError.LimitExceeded({
        message: `${name} was not started: this connection has ${this.#max} calls or streams in flight already (${this.#limit}). Nothing was read or written. Wait until some have ended, or raise ${this.#limit} of the ${this.#side}`,
        limit: this.#limit,
        max: this.#max,
        actual: this.#max + 1
      })
    )
  }
}

export interface Limits {
  readonly maxCalls: number
  /** Streams of changes that may be open. */
  readonly maxSubscriptions: number
}

/** Returns the store for one client. */
export const limited = (backend: Backend["Service"], { maxCalls, maxSubscriptions }: Limits): Backend["Service"] => {
  const calls = new Open("maxCalls", maxCalls, "server")
  const streams = new Open("maxSubscriptions", maxSubscriptions, "server")
  return {
    capabilities: backend.capabilities,
    read: (request) => calls.call("Store.read", () => backend.read(request)),
    commit: (requests) => calls.call("Store.commit", () => backend.commit(requests)),
    changes: (request) => streams.stream("Store.changes", backend.changes(request)),
    raiseEpoch: backend.raiseEpoch,
    recentKeys: backend.recentKeys,
    outcome: (id) => calls.call("Store.outcome", () => backend.outcome(id))
  }
}
