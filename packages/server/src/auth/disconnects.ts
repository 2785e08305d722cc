/**
 * Ends the connections of an end user on all servers. The store has a numbered log of the most recently disconnected
 * users, which each server follows with one waiting transaction. So a connection costs no read.
 *
 * A server that can't read the log would keep serving users who have logged out. So it serves no logged-in user then.
 * An outage is the exception: see `confirmation.ts`.
 *
 * A server follows only its own store. If that is a partition, the server starts the log with the entry 0. So a
 * partition with an empty log has no server, and a logout there would end no connection.
 *
 * A logout in a tenant or a named store is copied to the logs of the application's servers (`loginServers.ts`). It is
 * never refused, because a store without a server looks like one whose server has not started yet.
 */
import type { Duplex } from "node:stream"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { partitionMarker } from "@weft/domain/core/SystemKeys"
import * as DMap from "@weft/domain/DMap"
import { attemptOf, inBackground } from "@weft/domain/internal"
import { denied, invalidInput, isDenial } from "@weft/domain/internal/errors"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { Operation } from "@weft/domain/unstable"
import { untraced } from "@weft/domain/internal/client"
import type { Implementation } from "./identity.ts"
import { noteServer, otherStoresOf } from "./loginServers.ts"
import { disconnectLog } from "./needs.ts"
import { onlyOnOwnStore } from "./ownStore.ts"
import { nameOfEndUser } from "../protocol/connection/userNames.ts"

const log = DMap.make(disconnectLog, { key: Schema.Int, value: Schema.String, partitionBy: "local" })

/** The number of entries that the log keeps. */
export const logLength = 1000

/** Backoff after a failure of the store, in milliseconds. */
const retryMillis = 250

/** How long a server's start waits to learn whether it may read the log, in milliseconds. An outage must not stop it. */
const startMillis = 4000

type Entry = readonly [number: number, user: string]

/** Reads the marker, because a process may have opened a partition by its URL, as a plain store. */
const isPartition = Operation.make(Store, "disconnects.isPartition", (tx) => tx.get(partitionMarker) !== undefined)

/** Appends a user's full name to the log. Joins the caller's transaction, if there is one. */
const append = (user: string): Effect.Effect<void, StoreError, Store> =>
  Tx.transact(
    Effect.gen(function* () {
      const [newest] = yield* log.keys({ reverse: true, limit: 1 })
      if (newest === undefined && (yield* isPartition))
        return yield* invalidInput(
          "login.disconnect runs in a partition that no server with a login follows, so it would end no connection. Nothing was changed. Call it on the Store that your server is given, such as Bank.at(0), after the transaction that ends the session",
          { code: "NeedsOwnStore" }
        )
      const last = newest ?? 0
      yield* log.set(last + 1, user)
      yield* log.remove(last + 1 - logLength)
    })
  )

/** A guess may be a partition without a server, or a store in which this process may not write the log. */
const isWrongGuess = (error: StoreError): boolean =>
  isDenial(error) || (error.reason._tag === "InvalidInput" && error.reason.code === "NeedsOwnStore")

const stillConnected = (call: string, user: string, { message }: StoreError): string =>
  `${call} has committed, but not in the application's other store. If a server runs only on that, it keeps ${JSON.stringify(user)} connected. Call it there, too. The store said: ${message}`

/**
 * Ends a user's connections. Other stores learn of it after the commit, because a client that reconnected earlier would
 * still find its session. `endSessions` runs in each of these stores, in the same transaction.
 */
export const disconnect = Effect.fnUntraced(function* (
  login: Implementation<unknown>,
  name: string,
  endSessions?: Effect.Effect<void, StoreError, Store>
): Effect.fn.Return<void, StoreError, Store> {
  const user = nameOfEndUser(login, name)
  const call = endSessions === undefined ? "login.disconnect" : "login.endSessions"
  const end = endSessions === undefined ? append(user) : Tx.transact(Effect.andThen(endSessions, append(user)))
  yield* onlyOnOwnStore(call)
  yield* end
  const { isGuess, stores } = yield* otherStoresOf(login)
  const copies = stores.map((store) =>
    Effect.catchIf(
      Effect.provideService(end, Store, store),
      (error: StoreError) => isGuess && isWrongGuess(error),
      (error) => Effect.logWarning(stillConnected(call, user, error))
    )
  )
  const isInTransaction = yield* Effect.withFiber((fiber) => Effect.succeed(attemptOf(fiber) !== undefined))
  const report = (error: StoreError) => Effect.logError(stillConnected(call, user, error))
  for (const copy of copies) yield* isInTransaction ? Tx.transact(Tx.onCommit(Effect.catch(copy, report))) : copy
})

/** Takes the full name of a user. */
type IsDisconnected = (user: string) => boolean

/**
 * Returns which users were disconnected since the entry `seen`, and whether the server must start the log. With `waits`,
 * first waits until there is such news.
 */
const readDisconnects = Effect.fnUntraced(function* (seen: Entry | undefined, waits: boolean, mayStart: boolean) {
  const [last] = yield* log.entries({ reverse: true, limit: 1 })
  const mustStart = mayStart && last === undefined && (yield* isPartition)
  if (waits) yield* Tx.check(mustStart || !Equal.equals(last, seen))
  const entries = yield* log.entries({ from: seen?.[0] ?? 0 })
  const users = new Set(entries.slice(seen === undefined ? 0 : 1).map(([, user]) => user))
  // After a long outage or a restore, the server can't tell which disconnects it has missed. So all users must log in
  // again.
  const isComplete = seen === undefined ? (entries[0]?.[0] ?? 1) <= 1 : Equal.equals(entries[0], seen)
  const isEnded: IsDisconnected = (user) => !isComplete || users.has(user)
  return { last, isEnded, mustStart }
})

/** Whether something other than `disconnect` has written the log, as a user with the permission could. */
const isMalformed = ({ reason }: StoreError): boolean =>
  reason._tag === "Undecodable" ||
  reason._tag === "SchemaMismatch" ||
  (reason._tag === "Corrupt" && reason.key !== undefined)

/** Says why a server can't read the log, what follows from that, and what to do. */
const describe = (error: StoreError, consequence: string): string => {
  const advice = isDenial(error)
    ? `Give the user of its store the permission { "read": ["${log.name}"] }`
    : `Run \`weft drop ${log.name}\`, and restart the processes that call login.disconnect`
  return `The server can't follow login.disconnect, so it would miss logouts. ${consequence}. ${advice}. The store said: ${error.reason.message}`
}

/**
 * Follows the log until the scope ends, and passes each change to `notify`. All entries of the first read count as new.
 * Returns a function that tells whether the log is denied or malformed.
 */
const followLog = Effect.fnUntraced(function* (notify: (isEnded: IsDisconnected) => void) {
  const { capabilities, engine } = yield* Store
  // A user may lack the permission, and a partition refuses logouts until it has a log. Other servers don't wait.
  let isStarting = capabilities.user !== undefined || engine.partition !== undefined
  const firstRead = yield* Deferred.make<void, StoreError>()
  let seen: Entry | undefined
  let isFailing = false
  const onFailure = (error: StoreError) => {
    const isDenied = isDenial(error)
    if (isFailing || !(isDenied || isMalformed(error))) return Effect.void
    if (isStarting && isDenied) return Deferred.fail(firstRead, denied(describe(error, "It was not started")))
    isFailing = true
    notify(() => true)
    return Effect.logError(describe(error, "It has closed the connections of its logged-in users, and refuses them"))
  }
  let mayStart = true
  const startLog = Effect.catchIf(
    log.set(0, ""),
    (error) => isDenial(error) || isMalformed(error),
    ({ reason }) => {
      mayStart = false
      return Effect.logWarning(
        `The server can't write ${log.name}, so login.disconnect refuses its partition. Restart the server. If it reaches its store as a user, first grant { "write": ["${log.name}"] }. The store said: ${reason.message}`
      )
    }
  )
  const next = Effect.gen(function* () {
    const read = Effect.suspend(() => readDisconnects(seen, !isStarting && !isFailing, mayStart))
    const { isEnded, last, mustStart } = yield* Effect.tapError(Tx.transactWith(read, { label: log.name }), onFailure)
    seen = last
    notify(isEnded)
    if (mustStart) yield* startLog
    if (isFailing) yield* Effect.logInfo("The server follows login.disconnect again, and accepts its users")
    isStarting = isFailing = false
    yield* Deferred.succeed(firstRead, undefined)
  })
  yield* Effect.forkScoped(inBackground(Effect.forever(untraced(Effect.retry(next, Schedule.spaced(retryMillis))))))
  if (isStarting) yield* Effect.timeoutOption(Deferred.await(firstRead), startMillis)
  isStarting = false
  return () => isFailing
})

/**
 * Closes a socket when its user is disconnected. Call it with the socket before `authenticate`, and call its result
 * with the user afterwards. If that user was disconnected in between, the socket closes immediately, because
 * `authenticate` may have read a session that has ended since. The result is `false` if the server must refuse the
 * user, because it can't read the log.
 */
export type WatchSocket = (socket: Duplex) => (user: string | undefined) => boolean

/**
 * Watches the sockets of a login until the scope ends. Fails with `Denied` if the server may not read the log, or as
 * `noteServer` does.
 */
export const followDisconnects = Effect.fnUntraced(function* (
  login: Implementation<unknown>
): Effect.fn.Return<WatchSocket, StoreError, Store | Scope.Scope> {
  yield* noteServer(login)
  const listeners = new Map<Duplex, (isEnded: IsDisconnected) => void>()
  const isFailing = yield* followLog((isEnded) => listeners.forEach((listener) => listener(isEnded)))
  return (socket) => {
    if (socket.destroyed) return () => true
    const meanwhile: Array<IsDisconnected> = []
    listeners.set(socket, (isEnded) => meanwhile.push(isEnded))
    socket.once("close", () => listeners.delete(socket))
    return (user) => {
      listeners.delete(socket)
      if (user === undefined || socket.destroyed) return true
      if (isFailing()) return false
      // `login.disconnect` also takes a full name, and adds the prefix to that, too.
      const name = nameOfEndUser(login, user)
      const names = [name, nameOfEndUser(login, name)]
      const listener = (isEnded: IsDisconnected) => void (names.some(isEnded) && socket.destroy())
      listeners.set(socket, listener)
      for (const isEnded of meanwhile.splice(0)) listener(isEnded)
      return true
    }
  }
})
