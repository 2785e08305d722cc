/** The steps of opening a Redis store that wait for its server, and check its settings. */
import { setTimeout as sleep } from "node:timers/promises"
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import { IsTenant } from "@weft/domain/internal/DefaultLimits"
import { denied } from "@weft/domain/internal/errors"
import { RequiresDurability } from "@weft/domain/internal/RequiresDurability"
import type { StoreError } from "@weft/domain/StoreError"
import type { Durability } from "../shared/durability.ts"
import { defaultOpenMillis } from "../shared/openTimeout.ts"
import { aofRefusal, waitReasons } from "./appendOnlyFile.ts"
import type { Connection } from "./connections/Connection.ts"
import type { Settings } from "./connections/Health.ts"
import type { KnownServer } from "./knownServers.ts"
import { evictionAdvice, mayEvictStore } from "./memoryProblems.ts"
import { failureOf, isTransient, NotSent, toStoreError } from "./redisError.ts"

export interface Opening {
  readonly storeLabel: string
  /** How long each step is retried, in milliseconds. A failover may be in progress. */
  readonly openMillis: number
}

const retryMillis = 200

/** Runs a step until it succeeds, fails permanently, or has used up its time. */
export const retryWhileUnreachable = <A, R>(
  step: Effect.Effect<A, Cause.UnknownError, R>,
  { openMillis, storeLabel }: Opening
): Effect.Effect<A, StoreError, R> =>
  Effect.suspend(() => {
    let until: number | undefined
    const mayRetry = ({ cause }: Cause.UnknownError) => {
      // The time limit begins at the first failure. The first attempt also loads the client's package, which could use
      // up the whole time on a busy machine.
      until ??= performance.now() + openMillis
      if (performance.now() >= until || !isTransient(failureOf(cause))) return false
      // Not Effect's clock, which stands still in a test.
      return Effect.promise((signal) => sleep(retryMillis, true, { signal }))
    }
    return Effect.mapError(Effect.retry(step, { while: mayRetry }), ({ cause }) =>
      toStoreError(storeLabel, failureOf(cause), cause)
    )
  })

/** Rejects a server that is too old or may evict keys. */
export const checkSettings = Effect.fnUntraced(function* (connection: Connection, opening: Opening) {
  const { storeLabel } = opening
  const read = Effect.tryPromise(() => connection.health.start())
  const settings = yield* retryWhileUnreachable(read, opening)
  // Before 7.0, an error in a script has no code. So the store could not tell whether to send a commit again.
  if (Number.parseInt(settings.version ?? "7") < 7) {
    const message = `The server of ${storeLabel} is Redis ${settings.version}. Nothing was opened. Use Redis 7.0 or later, or Valkey.`
    return yield* Effect.fail(denied(message))
  }
  if (mayEvictStore(settings.evictionPolicy)) {
    const message = `The Redis server of ${storeLabel} ${evictionAdvice(settings.evictionPolicy)}. Nothing was opened.`
    return yield* Effect.fail(denied(message))
  }
  return settings
})

/** Rejects a server without an append-only file, and waits for one that is unfinished. */
export const requireAof = Effect.fnUntraced(function* (
  connection: Connection,
  { aof }: Settings,
  {
    durability,
    server,
    ...opening
  }: Opening & { readonly durability: Durability | undefined; readonly server: KnownServer }
) {
  if (durability !== undefined || !(yield* RequiresDurability)) return
  // Tenants open and close all the time, so refusing them later would take a running process down. A new tenant is
  // checked: it may be on another node of a cluster.
  if ((yield* IsTenant) && connection.hasStore && server.isAccepted) return
  const readState = Effect.tryPromise(async () => {
    const state = await connection.health.readAof()
    if (state === "on" || state === "off") return state
    // The address may lead to the new primary by now.
    if (state === "replica") connection.reconnect()
    throw new NotSent(waitReasons[state])
  })
  // The rewrite that `Health` requests of a new server looks unfinished, too. A short `outageTimeout` must outlast it.
  const openMillis = Math.max(opening.openMillis, aof === "unfinished" ? defaultOpenMillis : 0)
  if (aof !== "on" && (yield* retryWhileUnreachable(readState, { ...opening, openMillis })) === "off")
    return yield* Effect.fail(aofRefusal(opening.storeLabel))
  server.isAccepted = true
})
