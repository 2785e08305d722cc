/**
 * Sends a call with the session that it runs under and the locks that fence it (`protocol/calls/sessionHeaders.ts`).
 *
 * A client may lose a lock without noticing, for example during a pause. So each call under a lock names that lock in a
 * header, and the server commits the call only while the lock is held. A lock in that role is a *fence*.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { StoreError } from "@weft/domain/StoreError"
import { type FenceName, fencesHeader, hasNoSession, sessionHeader } from "../protocol/calls/sessionHeaders.ts"
import { type FenceLost, isFenceLost } from "../protocol/protocolError.ts"
import type { Headers } from "./calls/connection.ts"
import { type ClientSession, type Connection, UnderSession } from "./ClientSession.ts"

/** A lock that a client holds. `name` identifies it in the header of each call under that lock. */
export interface RemoteFence {
  readonly session: ClientSession
  readonly name: FenceName
  readonly isHeld: () => boolean
  readonly isReleased: () => boolean
  /** Marks the lock as lost, and interrupts its holder. */
  readonly markLost: () => void
}

const none: ReadonlyArray<RemoteFence> = []

/** The remote locks under which the current fiber runs. Fibers that it forks inherit them. */
export const RemoteFences = Context.Reference<ReadonlyArray<RemoteFence>>("@weft/server/RemoteFences", {
  defaultValue: () => none
})

/** Runs calls that must not depend on the caller's locks. */
export const outsideRemoteLocks = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.provideService(self, RemoteFences, none)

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
  send: (headers: Headers) => Effect.Effect<A, StoreError>
): Effect.Effect<A, StoreError> => {
  const session = sessionOf(fiber, connection)
  const all = fiber.getRef(RemoteFences)
  const fences = all.length === 0 ? all : all.filter((fence) => fence.session.connection === connection)
  if (session === undefined) return fenced(fences, headers, send)
  const call = fenced(fences, { ...headers, [sessionHeader]: JSON.stringify(session.name) }, send)
  // If the session is not confirmed yet, this call may reach the server before the call that opens the session. In that
  // case, wait for the session and send it again.
  return session.isOpen ? call : Effect.catchIf(call, hasNoSession, () => Effect.andThen(session.opened, call))
}

const fenced = <A>(
  fences: ReadonlyArray<RemoteFence>,
  headers: Headers,
  send: (headers: Headers) => Effect.Effect<A, StoreError>
): Effect.Effect<A, StoreError> => {
  if (fences.length === 0) return send(headers)
  const gone = fences.find((fence) => !fence.isHeld())
  if (gone !== undefined) return handleLostLock(gone)
  const names = JSON.stringify(fences.map(({ name }) => name))
  return Effect.catch(send({ ...headers, [fencesHeader]: names }), (error: StoreError | FenceLost) =>
    isFenceLost(error) ? handleLostLock(fences[error.index]!) : Effect.fail(error)
  )
}

const handleLostLock = (fence: RemoteFence): Effect.Effect<never> => {
  if (fence.isReleased()) {
    return Effect.die(
      new Error(
        "A call ran under a lock that was already released. Wait for fibers forked under a lock before it is released."
      )
    )
  }
  fence.markLost()
  return Effect.interrupt
}
