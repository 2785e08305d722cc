/**
 * Connects a `ChangeReader`, which serves the streams of changes, to a store in Redis. A script reads the log, and
 * `Pushes.ts` reports new commits. `Poll.ts` finds those that were not pushed.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import type { ChangeSource } from "../shared/ChangeReader.ts"
import { type Connection, scriptOf } from "./connections/Connection.ts"
import { logScriptText } from "./lua/luaChanges.ts"
import { readLogPage, writeLogRequest } from "./lua/readCodec.ts"
import type { Poll } from "./Poll.ts"
import { Pushes } from "./Pushes.ts"
import { failureOf, toStoreError } from "./redisError.ts"
import { CallFailed, type Server } from "./Server.ts"

const logScript = scriptOf(logScriptText)

/** The backoff of 100 ms after a call has failed. It uses the real clock, because a test's clock may stand still. */
const backOff = Effect.provideService(Effect.sleep(100), Clock.Clock, Clock.Clock.defaultValue())

export const changeSource = (connection: Connection, server: Server, poll: Poll, storeLabel: string): ChangeSource => {
  const toError = (error: unknown): StoreError =>
    error instanceof CallFailed ? error.error : toStoreError(storeLabel, failureOf(error), error)
  return {
    readLog: (from, interests) =>
      server
        .call({ script: logScript, write: writeLogRequest(from, interests) }, readLogPage, toError)
        .pipe(Effect.tapError(() => backOff)),
    listen: Effect.fnUntraced(function* (listener) {
      const pushes = yield* Effect.acquireRelease(
        Effect.sync(() => new Pushes(connection, server, listener, (error) => listener.lose(toError(error)))),
        (pushes) => Effect.sync(() => pushes.close())
      )
      const polled = {
        key: connection.metaKey,
        primary: connection.primary,
        version: listener.version,
        wake: listener.wake,
        confirm: server.confirm
      }
      yield* Effect.acquireRelease(
        Effect.sync(() => poll.add(polled)),
        (remove) => Effect.sync(remove)
      )
      // The scope may close before the server has confirmed the subscription.
      return (interest) =>
        Effect.acquireRelease(
          Effect.sync(() => ({ confirmed: pushes.subscribe(interest) })),
          ({ confirmed }) => Effect.sync(() => void confirmed.then((leave) => leave()))
        ).pipe(
          Effect.flatMap(({ confirmed }) => Effect.promise(() => confirmed)),
          Effect.asVoid
        )
    }),
    isTransient: (error) => error.isRetryable
  }
}
