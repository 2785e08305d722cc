/**
 * Opens, renews and closes the sessions that a server holds for its clients of typed calls. Also runs a call under the
 * session and the locks that its headers name (`protocol/calls/sessionHeaders.ts`). `collectionHandlers.ts` uses both.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import type { Headers } from "effect/http/Headers"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { prefixEnd, successor } from "@weft/domain/core/keys/Key"
import { encodeStringPrefix, stampLength } from "@weft/domain/core/keys/KeyCodec"
import { setRecent } from "@weft/domain/core/setRecent"
import { cleanupPrefix, existsKey, heldFor, prefixes } from "@weft/domain/core/sessions/SessionCells"
import { Operation, type StoreKey } from "@weft/domain/unstable"
import { ClientLocks, ClientSessions, type Fence, Fences } from "@weft/domain/internal"
import { invalidInput, storeError } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { callerOf, currentCaller } from "../../auth/Caller.ts"
import { mayHold } from "../../auth/heldNeeds.ts"
import { noPermissions } from "../../auth/needs.ts"
import { maxSessions, tooManySessions } from "../../auth/ownCells.ts"
import { requireAnyPermission, permissionsOf } from "../../auth/permitted.ts"
import type { Sessions } from "../../collections/locks/handlerTypes.ts"
import * as Header from "../../protocol/calls/sessionHeaders.ts"
import { FenceLost } from "../../protocol/protocolError.ts"
import { digest } from "../calls/secrets.ts"
import { StoreCheck } from "../store/StoreCheck.ts"

/** The stores that a server's members are in, by the keys of their services. */
export type Stores = ReadonlyMap<string, StoreKey<any>>

/** Cleanup actions to read in one batch. */
const actionsPerRead = 1024

/**
 * Returns the id that a session has in the store, from the secret name that its client has chosen. Others can see the
 * id, for example as the worker of a job. So the id contains only the hash of the name. The name lets any caller of the
 * same user end the session, and all callers without a token are the same user.
 */
export const sessionId = (user: string | undefined, name: string): string => heldFor(user, digest(name))

const withId = <A>(name: string, use: (id: string) => Effect.Effect<A, StoreError, any>) =>
  Effect.flatMap(currentCaller, ({ user }) => use(sessionId(user, name)))

/** Every process reads all sessions to find the dead ones, so the number of sessions per user is limited. */
const requireBelowMaxSessions = (store: StoreKey<any>, id: string): Effect.Effect<void, StoreError, any> =>
  Effect.flatMap(currentCaller, (caller) => {
    if (caller._tag === "Administrator") return Effect.void
    const { user } = caller
    const start = prefixes.exists + encodeStringPrefix(heldFor(user, ""))
    return Operation.make(store, "session.count", (tx) => {
      const open = tx.peek({ start, end: prefixEnd(start), limit: maxSessions })
      if (open.length === maxSessions && tx.get(existsKey(id)) === undefined) throw storeError(tooManySessions(user))
    })
  })

/**
 * Ends a session that holds something to which its user has lost the permission. Each renewal runs this.
 * `superviseUsers` does the same sooner, but is not enough: only a `StoreServer` runs it, only for its own store, and
 * it can miss a request that is in flight.
 */
const closeIfForbidden = Effect.fnUntraced(function* (store: StoreKey<any>, id: string) {
  const caller = yield* currentCaller
  if (caller._tag === "Administrator") return
  const prefix = cleanupPrefix(id)
  for (let start = prefix; ;) {
    const range = { start, end: prefixEnd(prefix), limit: actionsPerRead }
    const page = yield* Operation.make(store, "session.actions", (tx) => tx.peek(range))
    // Read the permissions after the actions. Older permissions could lack one that the user has just received and
    // used.
    const permissions = Option.getOrElse(yield* permissionsOf(caller), () => noPermissions)
    if (!page.every(({ value }) => mayHold(permissions, value))) return yield* ClientSessions.close(store, id)
    if (page.length < actionsPerRead) return
    start = successor(page.at(-1)!.key)
  }
})

/**
 * The operations on the calling user's sessions in a store. A user who has lost all permissions can no longer renew
 * them.
 */
export const sessionsIn = (store: StoreKey<any>, headers: Headers): Sessions => ({
  identity: Effect.flatMap(store, ({ engine }) =>
    Effect.map(StoreCheck.of(engine.backend).identify(headers, "typed"), (identified) => ({
      ...identified,
      requestWrites: engine.limits.requestWrites
    }))
  ),
  open: (name, leaseMillis, owner) =>
    withId(name, (id) =>
      ClientSessions.open(
        store,
        id,
        leaseMillis,
        Effect.andThen(requireAnyPermission, requireBelowMaxSessions(store, id)),
        owner
      )
    ),
  renew: (name, version) =>
    withId(name, (id) =>
      requireAnyPermission.pipe(
        Effect.andThen(closeIfForbidden(store, id)),
        Effect.andThen(ClientSessions.renew(store, id, version))
      )
    ),
  close: (name, isStopped) => withId(name, (id) => ClientSessions.close(store, id, isStopped))
})

const decodeSession = Schema.decodeOption(Header.SessionHeader)
const decodeFences = Schema.decodeOption(Header.FencesHeader)
const decodeForeignFences = Schema.decodeOption(Header.ForeignFencesHeader)

const malformed = (header: string): Effect.Effect<never, StoreError> =>
  Effect.fail(
    invalidInput(`The header ${header} is malformed, or names a store that this server does not have. Nothing was done`)
  )

/** The sessions that calls have named lately, by their header. Decoding and hashing one costs a tenth of a lock. */
const namedSessions = memoize((_: Stores) => new Map<string, { user: string | undefined; ofClient: SessionOfClient }>())
const [maxNamedSessions, maxCachedHeaderLength] = [1024, 256]

type SessionOfClient = ReturnType<typeof ClientSessions.ofClient>

/** Passes the session of a header to `use`. */
const withSession = <A, E, R>(
  stores: Stores,
  text: string,
  use: (session: SessionOfClient) => Effect.Effect<A, E, R>
) =>
  Effect.withFiber((fiber): Effect.Effect<A, E | StoreError, R> => {
    const [{ user }, named] = [callerOf(fiber), namedSessions(stores)]
    const known = named.get(text)
    if (known !== undefined && known.user === user) return use(known.ofClient)
    const name = Option.getOrUndefined(decodeSession(text))
    const store = name && stores.get(name.store)
    if (name === undefined || store === undefined) return malformed(Header.sessionHeader)
    const ofClient = ClientSessions.ofClient(store, sessionId(user, name.session))
    if (text.length <= maxCachedHeaderLength) setRecent(named, text, { user, ofClient }, maxNamedSessions)
    return use(ofClient)
  })

/** Only the client knows the lease of its lock. It can also tell a lost lock from one in a copy of this store. */
const ofClient = {
  subject: "lock of a client",
  isReleased: () => false,
  wasLost: () => false,
  mayBeLost: () => false,
  confirm: Effect.succeed(false)
}

const isActionKey = (key: string): boolean =>
  key.startsWith(prefixes.cleanup) && Schema.is(Header.RequestStamp)(key.slice(-stampLength))

/**
 * Runs a call under the locks that its headers name. Each transaction of the call then checks that these are still
 * held, as it would for a lock of this process. Fails with `FenceLost` if one is not. Its `index` counts the client's
 * own locks first.
 */
const underFences = <A, E, R>(stores: Stores, headers: Headers, call: Effect.Effect<A, E, R>) =>
  Effect.withFiber((fiber): Effect.Effect<A, E | FenceLost | StoreError, R> => {
    const names = Option.getOrUndefined(decodeFences(headers[Header.fencesHeader] ?? "[]"))
    if (!names?.every(({ store }) => stores.has(store))) return malformed(Header.fencesHeader)
    const foreign = Option.getOrUndefined(decodeForeignFences(headers[Header.foreignFencesHeader] ?? "[]"))
    if (!foreign?.every(({ actionKey }) => isActionKey(actionKey))) return malformed(Header.foreignFencesHeader)
    const own = names.map(({ kind, session, stamp, store }) => {
      const { engine } = Context.getUnsafe(fiber.context, stores.get(store)!)
      const actionKey = ClientLocks.actionKey(sessionId(callerOf(fiber).user, session), kind, stamp)
      return { engine, actionKey, location: engine.backend.location?.().name ?? "" }
    })
    const outdated = own.findIndex(({ engine }, index) => ClientLocks.isOutdated(engine, names[index]!.stamp))
    if (outdated >= 0) return Effect.fail(new FenceLost({ index: outdated }))
    let lost: number | undefined
    const fences = [...own, ...foreign].map((lock, index): Fence => ({
      engine: undefined,
      ...lock,
      ...ofClient,
      markLost: () => void (lost = index)
    }))
    // A transaction that finds a lock lost calls `markLost`, and interrupts itself.
    return Effect.catchCause(
      Effect.provideService(call, Fences, fences),
      (cause): Effect.Effect<A, E | FenceLost | StoreError> =>
        lost !== undefined && Cause.hasInterruptsOnly(cause)
          ? Effect.fail(new FenceLost({ index: lost }))
          : Effect.failCause(cause)
    )
  })

/** Runs a call under the session and the locks that its headers name. */
export const underHeaders = <A, E, R>(
  stores: Stores,
  headers: Headers,
  call: Effect.Effect<A, E, R>
): Effect.Effect<A, E | FenceLost | StoreError, R> => {
  const {
    [Header.fencesHeader]: fences,
    [Header.foreignFencesHeader]: foreign,
    [Header.sessionHeader]: session
  } = headers
  const fenced = (fences ?? foreign) === undefined ? call : underFences(stores, headers, call)
  return session === undefined
    ? fenced
    : withSession(stores, session, (ofClient) => Effect.provideService(fenced, ClientSessions.OfClient, ofClient))
}

/** Runs a stream under the session that its headers name. */
export const streamUnderHeaders = <A, E, R>(
  stores: Stores,
  { [Header.sessionHeader]: session }: Headers,
  stream: Stream.Stream<A, E, R>
): Stream.Stream<A, E | StoreError, R> =>
  session === undefined
    ? stream
    : Stream.unwrap(
        withSession(stores, session, (ofClient) =>
          Effect.succeed(Stream.provideService(stream, ClientSessions.OfClient, ofClient))
        )
      )
