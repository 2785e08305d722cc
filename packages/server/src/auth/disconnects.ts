/**
 * Ends the connections of an end user on all servers. The store has a numbered log of the most recently disconnected
 * users, which each server follows with one waiting transaction. So a connection costs no read.
 */
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as DMap from "@weft/domain/DMap"
import { inBackground } from "@weft/domain/internal"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { untraced } from "@weft/domain/internal/client"
import { reserved } from "./needs.ts"
import { onlyOnOwnStore } from "./ownStore.ts"

const log = DMap.make(`${reserved}disconnects`, { key: Schema.Int, value: Schema.String, partitionBy: "local" })

/** The number of entries that the log keeps. */
export const logLength = 1000

/** Backoff after a failure of the store, in milliseconds. */
const retryMillis = 250

type Entry = readonly [number: number, user: string]

/** Appends the user to the log. Joins the caller's transaction, if there is one. */
export const disconnect = (user: string): Effect.Effect<void, StoreError, Store> =>
  Tx.transact(
    Effect.gen(function* () {
      yield* onlyOnOwnStore("login.disconnect")
      const [last = 0] = yield* log.keys({ reverse: true, limit: 1 })
      yield* log.set(last + 1, user)
      yield* log.remove(last + 1 - logLength)
    })
  )

type IsDisconnected = (user: string) => boolean

/** Waits until the last entry of the log differs from `seen`, and returns which users were disconnected since. */
const awaitDisconnects = Effect.fnUntraced(function* (seen: Entry | undefined) {
  const [last] = yield* log.entries({ reverse: true, limit: 1 })
  yield* Tx.check(!Equal.equals(last, seen))
  const entries = yield* log.entries({ from: seen?.[0] ?? 0 })
  const users = new Set(entries.slice(seen === undefined ? 0 : 1).map(([, user]) => user))
  // After a long outage or a restore, the server can't tell which disconnects it has missed. So all users must log in
  // again.
  const isComplete = seen === undefined ? entries[0]?.[0] === 1 : Equal.equals(entries[0], seen)
  const isEnded: IsDisconnected = (user) => !isComplete || users.has(user)
  return { last, isEnded }
})

/**
 * Closes a socket when its user is disconnected. Call it with the socket before `authenticate`, and call its result
 * with the user afterwards. If that user was disconnected in between, the socket closes immediately, because
 * `authenticate` may have read a session that has ended since.
 */
export type WatchSocket = (socket: Duplex) => (user: string | undefined) => void

/**
 * Follows the log until the scope ends. All entries of its first read count as new, so a client that has connected
 * before that read may have to log in again.
 */
export const followDisconnects: Effect.Effect<WatchSocket, never, Store | Scope.Scope> = Effect.gen(function* () {
  const listeners = new Map<Duplex, (isEnded: IsDisconnected) => void>()
  let seen: Entry | undefined
  const newDisconnects = Tx.transactWith(
    Effect.suspend(() => awaitDisconnects(seen)),
    { label: log.name }
  )
  const next = Effect.map(newDisconnects, ({ isEnded, last }) => {
    seen = last
    for (const listener of listeners.values()) listener(isEnded)
  })
  yield* Effect.forkScoped(inBackground(Effect.forever(untraced(Effect.retry(next, Schedule.spaced(retryMillis))))))
  return (socket) => {
    if (socket.destroyed) return () => {}
    const meanwhile: Array<IsDisconnected> = []
    listeners.set(socket, (isEnded) => meanwhile.push(isEnded))
    socket.once("close", () => listeners.delete(socket))
    return (user) => {
      if (user === undefined || socket.destroyed) return void listeners.delete(socket)
      const listener = (isEnded: IsDisconnected) => void (isEnded(user) && socket.destroy())
      listeners.set(socket, listener)
      for (const isEnded of meanwhile.splice(0)) listener(isEnded)
    }
  }
})
