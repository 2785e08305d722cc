/**
 * Finds the connection of a remote handle, in a program that may be the client of several services.
 *
 * Each client's Layer provides the service `Remote`, so that service has only the last client. Each Layer therefore
 * also provides its connection under a key that is specific to its API. Two clients of one API have the same key, and
 * the inner one replaces the outer one, as with any service.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import { keyPrefix, matches, notInLayer, type Origin, severalConnections } from "./apiIdentity.ts"
import { currentRemote, Remote, type RemoteShape } from "./Remote.ts"

/** Returns the connection of one handle. Calls, streams, leases and locks all get theirs from this effect. */
export type OwnConnection = Effect.Effect<RemoteShape, StoreError, Remote>

const Pinned = Context.Reference<RemoteShape | undefined>("@weft/server/PinnedConnection", {
  defaultValue: () => undefined
})

/** Sends the later calls of a lease or a lock over the connection that holds it. `calls` must run no code of the user. */
export const pinnedTo = <A, E>(remote: RemoteShape, calls: Effect.Effect<A, E, Remote>): Effect.Effect<A, E> =>
  Effect.provideContext(calls, Context.add(Context.make(Remote, remote), Pinned, remote))

/** Returns what the Layer of a client provides. */
export const servicesOf = (remote: RemoteShape): Context.Context<Remote> =>
  Context.add(Context.make(Remote, remote), Context.Service<never, RemoteShape>(remote.api.key), remote)

/** Returns one connection for each API that has a client. `current` is the service `Remote`. */
export const connectionsIn = (context: Context.Context<never>, current: RemoteShape): ReadonlyArray<RemoteShape> => {
  const all = [current]
  for (const [key, other] of context.mapUnsafe) {
    if (key.startsWith(keyPrefix) && key !== current.api.key) all.push(other)
  }
  return all
}

export const ownConnection = (origin: Origin): OwnConnection =>
  Effect.flatMap(currentRemote, (current) =>
    current.api === origin.api
      ? Effect.succeed(current)
      : Effect.withFiber((fiber) =>
          fiber.getRef(Pinned) === current
            ? Effect.succeed(current)
            : choose(origin, connectionsIn(fiber.context, current))
        )
  )

const choose = (origin: Origin, all: ReadonlyArray<RemoteShape>): Effect.Effect<RemoteShape, StoreError> => {
  for (const match of matches) {
    const matching = all.filter(({ api }) => match(origin, api))
    if (matching.length === 1) return Effect.succeed(matching[0]!)
    if (matching.length > 1) return Effect.fail(severalConnections(origin.tag, apisOf(matching)))
  }
  return Effect.fail(notInLayer(origin.tag, apisOf(all)))
}

export const apisOf = (connections: ReadonlyArray<RemoteShape>) => connections.map(({ api }) => api)
