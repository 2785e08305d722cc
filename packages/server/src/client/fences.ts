/**
 * Sends a call with the session that it runs under and the locks that fence it (`protocol/calls/sessionHeaders.ts`).
 *
 * A client may lose a lock without noticing, for example during a pause. So each call under a lock names that lock in a
 * header, and the server commits the call only while the lock is held. A lock in that role is a *fence*.
 *
 * A write also names the caller's *foreign* fences: the locks of other clients and of a `Store`, and ambient ones
 * (`ambientFences.ts` of `@weft/domain`). The server checks those that are in the store that the call writes to.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import {
  addCopy,
  ambientFencesOf,
  type Fence,
  Fences,
  isStillUnder,
  refuseAfterLockLoss,
  stopAfterLockLoss,
  stopIfLost,
  withoutLocks
} from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import {
  type FenceName,
  fencesHeader,
  foreignFencesHeader,
  hasNoSession,
  sessionHeader
} from "../protocol/calls/sessionHeaders.ts"
import { type FenceLost, isFenceLost } from "../protocol/protocolError.ts"
import type { Headers } from "./calls/connection.ts"
import { type ClientSession, type Connection, UnderSession } from "./ClientSession.ts"

/** A lock that a client holds. `name` identifies it in the header of each call under that lock. */
export interface RemoteFence extends Fence {
  readonly session: ClientSession
  readonly name: FenceName
  readonly isHeld: () => boolean
}

const isOwn = (fence: Fence, connection: Connection): fence is RemoteFence =>
  (fence as Partial<RemoteFence>).session?.connection === connection

/** Runs calls that must not depend on the caller's locks. */
export const outsideRemoteLocks = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(self, withoutLocks<R>)

const sessionOf = (fiber: Fiber.Fiber<unknown, unknown>, connection: Connection): ClientSession | undefined => {
  const session = fiber.getRef(UnderSession)
  return session?.connection === connection ? session : undefined
}

/** Returns the headers of a stream, after waiting until the fiber's session is open. A stream has no fences. */
export const streamHeaders = (
  fiber: Fiber.Fiber<unknown, unknown>,
  connection: Connection
): Effect.Effect<Headers | undefined, StoreError> => {
  const session = sessionOf(fiber, connection)
  return session === undefined
    ? Effect.undefined
    : Effect.as(session.opened, { [sessionHeader]: JSON.stringify(session.name) })
}

/**
 * Sends a call with `headers`, plus the headers for the fiber's session and locks. If one of these locks is lost, the
 * call ends as if it were interrupted, as a local transaction does. The effect that holds the lock then fails with
 * `LockLost`.
 */
export const withSessionHeaders = <A>(
  fiber: Fiber.Fiber<unknown, unknown>,
  connection: Connection,
  headers: Headers,
  send: (headers: Headers) => Effect.Effect<A, StoreError>,
  isWrite = false
): Effect.Effect<A, StoreError> => {
  const session = sessionOf(fiber, connection)
  const explicit = fiber.getRef(Fences)
  const ambient = isWrite ? ambientFencesOf(fiber) : undefined
  const all = session === undefined ? headers : { ...headers, [sessionHeader]: JSON.stringify(session.name) }
  const call =
    explicit.length > 0 || ambient?.length ? fenced(fiber, connection, explicit, ambient, all, send) : send(all)
  if (session === undefined) return call
  // If the session is not confirmed yet, this call may reach the server before the call that opens the session. In that
  // case, wait for the session and send it again.
  return session.isOpen ? call : Effect.catchIf(call, hasNoSession, () => Effect.andThen(session.opened, call))
}

/** Like `withSessionHeaders`, and also names the caller's foreign fences. */
export const withWriteHeaders: typeof withSessionHeaders = (fiber, connection, headers, send) =>
  withSessionHeaders(fiber, connection, headers, send, true)

/** `ambient` is `undefined` for a read, which only the connection's own locks fence. */
const fenced = <A>(
  fiber: Fiber.Fiber<unknown, unknown>,
  connection: Connection,
  explicit: ReadonlyArray<Fence>,
  ambient: ReadonlyArray<Fence> | undefined,
  headers: Headers,
  send: (headers: Headers) => Effect.Effect<A, StoreError>
): Effect.Effect<A, StoreError> => {
  const own = explicit.filter((fence) => isOwn(fence, connection))
  const gone = own.find((fence) => !fence.isHeld())
  if (gone !== undefined) return stopAfterLockLoss(gone, "call")
  const others = ambient === undefined ? [] : explicit.filter((fence) => !isOwn(fence, connection))
  const foreign = [...others, ...(ambient ?? [])].filter(({ copies }) => copies?.has(connection) !== true)
  const all = {
    ...headers,
    ...(own.length > 0 && { [fencesHeader]: JSON.stringify(own.map(({ name }) => name)) }),
    ...(foreign.length > 0 && {
      [foreignFencesHeader]: JSON.stringify(foreign.map(({ actionKey, location }) => ({ location, actionKey })))
    })
  }
  const afterLoss = (fence: Fence): Effect.Effect<A, StoreError> => {
    if (!isStillUnder(fiber, fence)) {
      const isOther = (each: Fence) => each !== fence
      return fenced(fiber, connection, explicit.filter(isOther), ambient?.filter(isOther), headers, send)
    }
    const stop = () => (explicit.includes(fence) ? stopAfterLockLoss(fence, "call") : refuseAfterLockLoss(fence))
    if (isOwn(fence, connection) || fence.isReleased() || fence.wasLost()) return stop()
    return Effect.flatMap(fence.confirm, (isHeld) => {
      if (!isHeld) return stop()
      addCopy(fence, connection)
      return fenced(fiber, connection, explicit, ambient, headers, send)
    })
  }
  const call = () =>
    Effect.catch(send(all), (error: StoreError | FenceLost) =>
      isFenceLost(error) ? afterLoss([...own, ...foreign][error.index]!) : Effect.fail(error)
    )
  const doubtful = others.filter((fence) => fence.wasLost() || fence.mayBeLost())
  return doubtful.length === 0
    ? call()
    : Effect.flatMap(
        Effect.forEach(doubtful, (fence) => stopIfLost(fence, "call")),
        call
      )
}
