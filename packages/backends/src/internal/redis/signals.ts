/**
 * Streams the signals of one channel (`Backend.signals`). The commit script publishes them, and Redis keeps nothing for
 * a subscriber. So the stream reports `unknown` after it has subscribed. A push can also be lost without notice, in a
 * failover or if its publisher lacks the channel. So it does the same every few seconds, unless the store is quiet.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { Backend, Signal } from "@weft/domain/Backend"
import type { StoreError } from "@weft/domain/StoreError"
import { Reader } from "../shared/msgpack.ts"
import { statusMillis } from "./ChangeReader.ts"
import type { Subscribe } from "./Link.ts"
import { failureOf, NotSent, toStoreError } from "./redisError.ts"

/** Returns `undefined` if the store can't subscribe to signals. */
export const signalsOf = (
  subscribe: Subscribe | undefined,
  read: Backend["Service"]["read"],
  storeLabel: string
): Backend["Service"]["signals"] => {
  if (subscribe === undefined) return undefined
  const toError = (error: unknown) => toStoreError(storeLabel, failureOf(error), error)
  return (channel, from) =>
    Stream.callback<Signal, StoreError>((queue) => {
      // Pushes wait for the first read. A later commit would otherwise claim that nothing was missed before it.
      let held: Array<Signal> | undefined = []
      let [readVersion, reportedVersion] = [from, from]
      const report = (signal: Signal): void => {
        reportedVersion = signal.version
        Queue.offerUnsafe(queue, signal)
      }
      const onPush = (signal: Signal): void => {
        if (held !== undefined) held.push(signal)
        else if (signal.version > reportedVersion) report(signal)
      }
      const onLost = () => Queue.failCauseUnsafe(queue, Cause.fail(toError(new NotSent("the connection was lost"))))
      const subscribed = Effect.acquireRelease(
        Effect.tryPromise({
          try: () => subscribe(channel, (value) => (value.length === 0 ? onLost() : onPush(readSignal(value))), onLost),
          catch: toError
        }),
        (unsubscribe) => Effect.sync(unsubscribe)
      )
      const catchUp = Effect.map(read({ keys: [], ranges: [] }), ({ version }) => {
        // A push may have overtaken the response. A version below the last one read is that of a store that lost commits.
        const newest = version < readVersion ? version : Math.max(version, reportedVersion)
        if (version !== readVersion) report({ version: newest, keys: "unknown" })
        readVersion = version
        const early = held ?? []
        held = undefined
        early.forEach(onPush)
      })
      const followed = Effect.andThen(subscribed, Effect.forever(Effect.andThen(catchUp, sleep)))
      return Effect.catch(followed, (error) => Queue.fail(queue, error))
    })
}

/** By the real clock, as all other waits for the server. */
const sleep = Effect.callback<void>((resume) => {
  const timer = setTimeout(() => resume(Effect.void), statusMillis)
  return Effect.sync(() => clearTimeout(timer))
})

const readSignal = (value: Buffer): Signal => {
  const from = new Reader(value)
  const length = from.array()
  return { version: from.number(), keys: Array.from({ length: length - 1 }, () => from.text()) }
}
