/** Peers of `notifications`: the same time with Effect's own signals. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import * as SubscriptionRef from "effect/SubscriptionRef"
import * as TxRef from "effect/TxRef"
import { createClient } from "redis"
import { latencies, type Subject } from "../lib.ts"
import { onServer } from "./redis.ts"

/** Rounds of warm-up. */
const WARM_UP_ROUNDS = 2000

/** Called by a watcher with each value that it sees. */
export type Seen = (value: number) => void

/**
 * Writes 1, 2, 3 ... one at a time, and measures how long the watcher takes to see each. `watch` runs forever in its
 * own fiber. It sees the newest value, including the one at its start.
 */
export const rounds = <E, R>(
  options: {
    readonly watch: (seen: Seen) => Effect.Effect<unknown, E, R>
    readonly write: (value: number) => Effect.Effect<unknown, E, R>
  },
  seconds: number
) =>
  Effect.gen(function* () {
    const millis: Array<number> = []
    let newest = 0
    let resume: (() => void) | undefined
    const watcher = yield* Effect.forkChild(
      options.watch((value) => {
        newest = value
        resume?.()
      })
    )
    const seen = (value: number) =>
      Effect.callback<void>((done) => {
        if (newest >= value) return done(Effect.void)
        resume = () => {
          if (newest < value) return
          resume = undefined
          done(Effect.void)
        }
      })
    // Until the watcher has subscribed.
    while (newest < 1) yield* Effect.andThen(options.write(1), Effect.sleep(1))
    let end = Number.POSITIVE_INFINITY
    for (let value = 2; performance.now() < end; value++) {
      if (value === WARM_UP_ROUNDS) end = performance.now() + seconds * 1000
      const started = performance.now()
      yield* options.write(value)
      yield* seen(value)
      if (value >= WARM_UP_ROUNDS) millis.push(performance.now() - started)
    }
    yield* Fiber.interrupt(watcher)
    return latencies(millis)
  })

export const subscriptionRef: Subject = {
  name: "SubscriptionRef.set to a fiber on its changes",
  run: (seconds) =>
    Effect.runPromise(
      Effect.gen(function* () {
        const ref = yield* SubscriptionRef.make(0)
        return yield* rounds(
          {
            watch: (seen) => Stream.runForEach(SubscriptionRef.changes(ref), (value) => Effect.sync(() => seen(value))),
            write: (value) => SubscriptionRef.set(ref, value)
          },
          seconds
        )
      })
    )
}

export const txRetry: Subject = {
  name: "TxRef.set to a fiber in Effect.txRetry",
  run: (seconds) =>
    Effect.runPromise(
      Effect.gen(function* () {
        const ref = TxRef.makeUnsafe(0)
        const waitAbove = (last: number) =>
          Effect.tx(
            Effect.gen(function* () {
              const value = yield* TxRef.get(ref)
              return value > last ? value : yield* Effect.txRetry
            })
          )
        const watch = (seen: Seen) =>
          Effect.gen(function* () {
            let last = 0
            while (true) {
              last = yield* waitAbove(last)
              seen(last)
            }
          })
        return yield* rounds({ watch, write: (value) => TxRef.set(ref, value) }, seconds)
      })
    )
}

export const pubSub: Subject = {
  name: "PUBLISH to a subscriber, with the npm client",
  run: (seconds) =>
    onServer({}, async ({ url }) => {
      const client = createClient({ url })
      const subscriber = client.duplicate()
      await Promise.all([client.connect(), subscriber.connect()])
      const measured = rounds(
        {
          watch: (seen) =>
            Effect.andThen(
              Effect.promise(() => subscriber.subscribe("numbers", (message) => seen(Number(message)))),
              Effect.never
            ),
          write: (value) => Effect.promise(() => client.publish("numbers", `${value}`))
        },
        seconds
      )
      const measure = await Effect.runPromise(measured)
      client.destroy()
      subscriber.destroy()
      return measure
    })
}
