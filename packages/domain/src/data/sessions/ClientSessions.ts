/**
 * Sessions that servers hold for their clients. Such a session is an ordinary one in the store. But the client decides
 * when a heartbeat is written, by calling any server of the store. So the session lives as long as the client does,
 * even if the server that opened it dies.
 *
 * The session's state is all in the store, so another server can take over at any time. A server only caches
 * the session until it ends.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { sharedByCopies } from "../../backend/copies.ts"
import { denied, invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "../../backend/time/timers.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import * as TokenRules from "../../core/locks/TokenRules.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import { refuseDuringRestore } from "../../stm/store/restoreMarker.ts"
import { SessionNames } from "../../backend/SessionNames.ts"
import type { Engine } from "../../stm/engine/Engine.ts"
import type { StoreKey, StoreShape } from "../../stm/engine/StoreKey.ts"
import { retry, type TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { outsideTransactions } from "../../stm/context/outsideTransactions.ts"
import { versioned } from "../../stm/operations/withVersion.ts"
import { outsideLocks } from "../../stm/run/eventually.ts"
import { leaseOf, OfClient } from "./sessionContext.ts"
import { SessionEnd } from "./SessionEnd.ts"
import * as sessionOps from "./sessionOps.ts"
import * as Sessions from "./Sessions.ts"
import { watchOf } from "./SessionWatch.ts"

/** The longest lease of a client, in milliseconds. If the client dies, others wait that long for its locks. */
const maxLeaseMillis = 600_000

/** A session as its client knows it. */
export interface Opened {
  /** Version of the commit that opened it. */
  readonly version: Version
  readonly leaseMillis: number
}

/** `outdated`: the store has begun a new epoch. The client must end its work and close the session. */
export type State = "open" | "gone" | "outdated"

/** The error for a call under a session that has ended. */
export const ended = (): StoreError =>
  denied("The session of this call has ended. Nothing was done. Open another one", { code: "SessionEnded" })

/** What one server knows of the clients' sessions in one store. */
interface ServerSessions {
  readonly sessions: Map<string, AttachedSession>
  /**
   * The sessions that are being opened. A client sends its first call without waiting for the response to `open`, so
   * that call waits here.
   */
  readonly opening: Map<string, Deferred.Deferred<void>>
}

const known = sharedByCopies("clientSessions", () => new WeakMap<Engine, ServerSessions>())

const sessionsOf = (engine: Engine): ServerSessions => {
  let found = known.get(engine)
  if (found === undefined) known.set(engine, (found = { sessions: new Map(), opening: new Map() }))
  return found
}

/**
 * Opens a session unless it is open. `permit` runs first, and may refuse. Fails with `InvalidInput` for a lease that
 * does not suit the store. `name` is what operators see. The client chooses it, so it proves nothing.
 */
export const open = <Id, R>(
  store: StoreKey<Id>,
  id: string,
  givenMillis: number | undefined,
  permit: Effect.Effect<void, StoreError, R>,
  name?: string
): Effect.Effect<Opened, StoreError, Id | R> =>
  Effect.flatMap(store, (shape: StoreShape) => {
    const { opening } = sessionsOf(shape.engine)
    const done = Deferred.makeUnsafe<void>()
    return Effect.acquireUseRelease(
      Effect.sync(() => opening.set(id, done)),
      () => Effect.andThen(permit, writeOpen(store, shape, id, givenMillis, name)),
      () =>
        Effect.suspend(() => {
          opening.delete(id)
          return Deferred.succeed(done, undefined)
        })
    )
  })

const writeOpen = Effect.fnUntraced(function* <Id>(
  store: StoreKey<Id>,
  shape: StoreShape,
  id: string,
  givenMillis: number | undefined,
  name: string | undefined
) {
  const leaseMillis = yield* leaseOf(givenMillis, shape.capabilities.failoverMillis)
  if (leaseMillis > maxLeaseMillis) {
    const message = `The lease of a client must be at most ${maxLeaseMillis} ms, not ${leaseMillis}. The session was not opened`
    return yield* invalidInput(message)
  }
  const clock = yield* Clock.Clock
  const { value: earlier, version } = yield* versioned(store, "session.open", (tx) => {
    if (sessionOps.exists(tx, id)) return tx.versionOf(Cells.existsKey(id))
    // The result is not needed here. The call stores the origin of the fencing tokens, which `read` needs later.
    sessionOps.tokenOrigin(tx, Number(clock.currentTimeNanosUnsafe() / 1000n))
    refuseDuringRestore(tx)
    sessionOps.open(tx, id, leaseMillis, name, shape.engine.nowMillis(clock))
    return undefined
  })
  startWatch(store, shape)
  return { version: earlier ?? version, leaseMillis } satisfies Opened
})

/**
 * Makes this server watch all sessions, and remove those that have expired. Clients have no engine, so they can't clean
 * up after each other.
 */
const startWatch = <Id>(store: StoreKey<Id>, { engine }: StoreShape): void => watchOf(engine, store).whileAnyExists()

/**
 * Writes a heartbeat for a client. The session may have ended, and a late copy of `open` may have made a new session
 * with the same id. That session holds nothing of the old one. So `opened`, the version at which the client's session
 * began, must match.
 */
export const renew = <Id>(store: StoreKey<Id>, id: string, opened: Version): Effect.Effect<State, StoreError, Id> =>
  Effect.flatMap(store, (shape: StoreShape) => {
    const heartbeat = versioned(store, "session.heartbeat", (tx) => {
      tx.prefetch([Cells.existsKey(id), Cells.heartbeatKey(id)], [])
      const last = tx.get(Cells.heartbeatKey(id))
      if (last === undefined || tx.versionOf(Cells.existsKey(id)) !== opened) return false
      return sessionOps.heartbeat(tx, id, Cells.heartbeatOf(last) + 1, shape.engine.nowMillis())
    })
    return Effect.map(heartbeat, ({ value: isOpen, version }) => {
      if (isOpen) startWatch(store, shape)
      if (epochOf(version) > epochOf(opened)) return "outdated"
      return isOpen ? "open" : "gone"
    })
  })

/**
 * Ends a session, and releases what it holds. `isStopped` says that the client shuts down gracefully. Idempotent.
 *
 * This continues if the client gives up its call. If it stopped after its first commit, the client's locks and items
 * would stay held until the next search for leftovers, which may be four leases away.
 */
export const close = <Id>(store: StoreKey<Id>, id: string, isStopped = false): Effect.Effect<void, StoreError, Id> =>
  Effect.uninterruptibleMask(
    Effect.fnUntraced(function* (restore) {
      const { engine } = yield* store
      const fiber = yield* Effect.forkDetach(endAndCleanUp(store, id, isStopped), { startImmediately: true })
      yield* Effect.onInterrupt(restore(Fiber.join(fiber)), () => engine.grace.waitUnlessDown(Fiber.await(fiber)))
    })
  )

const endAndCleanUp = <Id>(store: StoreKey<Id>, id: string, isStopped: boolean): Effect.Effect<void, StoreError, Id> =>
  Effect.flatMap(
    Operation.make(store, "session.close", (tx) => {
      const isOutdated = epochOf(tx.versionOf(Cells.existsKey(id))) < epochOf(tx.version)
      return sessionOps.closeOwn(tx, id, isStopped || isOutdated)
    }),
    (hasActions) => (hasActions ? Sessions.runCleanup(store, id) : Effect.void)
  )

/**
 * Returns the context in which `Sessions.current` is a client's session. If that has ended, `Sessions.current` fails
 * with `Denied`, whose code is `SessionEnded`.
 */
export const contextOf = (store: StoreKey<any>, id: string): Context.Context<never> =>
  Context.make(OfClient, ofClient(store, id))

/** Returns the value of `OfClient` in that context. */
export const ofClient = (store: StoreKey<any>, id: string) => ({ store, session: attach(store, id) })

export { OfClient }

/**
 * Returns the session of the calling client. Fails with `InvalidInput` if the call names no session in this store. It
 * must not fall back to the server's own session: what the call takes would then outlive the client, and its user's
 * permissions.
 */
export const current = <Id>(store: StoreKey<Id>): Effect.Effect<Sessions.Session, StoreError, Id> =>
  Effect.withFiber((fiber) =>
    fiber.getRef(OfClient)?.store.key === store.key
      ? Sessions.currentIn(fiber.context, store)
      : Effect.fail(
          invalidInput("This call needs a session of its client. Nothing was done. Use the client of @weft/server")
        )
  )

/** Returns this server's object for a client's session. Loads it from the store at its first use. */
const attach = <Id>(store: StoreKey<Id>, id: string): Effect.Effect<Sessions.Session, StoreError, Id> =>
  Effect.flatMap(store, (shape: StoreShape) => {
    const { opening, sessions } = sessionsOf(shape.engine)
    const cached = sessions.get(id)
    if (cached !== undefined) return cached.isLost() ? Effect.fail(ended()) : Effect.succeed(cached)
    const opened = opening.get(id)
    const loaded = outsideTransactions(outsideLocks(load(store, shape, id)))
    return opened === undefined ? loaded : Effect.andThen(Deferred.await(opened), loaded)
  })

const load = Effect.fnUntraced(function* <Id>(store: StoreKey<Id>, shape: StoreShape, id: string) {
  const { engine } = shape
  const { value: stored, version } = yield* versioned(store, "session.attach", (tx) => read(tx, id))
  if (stored === undefined || epochOf(stored.version) !== epochOf(version)) return yield* ended()
  const namePrefix = yield* yield* SessionNames
  const { sessions } = sessionsOf(engine)
  const session = sessions.get(id) ?? new AttachedSession(id, engine, stored, namePrefix)
  if (sessions.has(id)) return session
  sessions.set(id, session)
  startWatch(store, shape)
  engine.fork(inBackground(Effect.provideService(evictAtEnd(store, engine, session), store, shape)))
  return session
})

interface Stored extends Opened {
  readonly origin: TokenRules.TokenOrigin
}

/**
 * Reads a client's session, and the *origin* from which its fencing tokens are counted (`TokenRules.ts`). The store's
 * current origin is the session's, because the origin does not change within an epoch while any session is open.
 */
const read = (tx: TxView, id: string): Stored | undefined => {
  const key = Cells.existsKey(id)
  tx.prefetch([key, TokenRules.originKey], [])
  const [exists, origin] = [tx.get(key), tx.get(TokenRules.originKey)]
  if (exists === undefined || origin === undefined) return undefined
  return { version: tx.versionOf(key), leaseMillis: Cells.leaseOf(exists) ?? 1, origin: TokenRules.originOf(origin) }
}

/**
 * Waits until a session is removed or lost, or the store begins a new epoch. Then ends it here, and drops it from the
 * cache.
 */
const evictAtEnd = <Id>(store: StoreKey<Id>, engine: Engine, session: AttachedSession) => {
  const removal = Operation.make(store, "session.watch", (tx) => {
    if (sessionOps.exists(tx, session.id)) throw retry
  })
  return Effect.raceAllFirst([
    Effect.ignore(engine.outages.retry(removal, () => true)),
    Effect.ignore(session.lost),
    engine.awaitEpochAfter(session.epoch)
  ]).pipe(
    Effect.ensuring(
      Effect.sync(() => {
        sessionsOf(engine).sessions.delete(session.id)
        session.end("its client closed it, or did not renew it for a lease")
      })
    )
  )
}

/** A client's session, as code on a server sees it. */
class AttachedSession extends SessionEnd implements Sessions.Session {
  readonly leaseMillis: number
  readonly existsKey: Key
  readonly epoch: number
  readonly firstToken: number
  /** Always 0. The client sends the heartbeats, so a blocked event loop of this server says nothing about the lease. */
  readonly longestBlock = Effect.succeed(0)
  /** Always false. The client watches its lease itself, and uses no lock after that has run out. */
  readonly mayHaveExpired = (): boolean => false
  readonly #engine: Engine
  readonly #origin: TokenRules.TokenOrigin
  /** Random, because other servers name cleanup actions in the same session. */
  readonly #namePrefix: string
  #names = 0

  constructor(id: string, engine: Engine, { leaseMillis, origin, version }: Stored, namePrefix: string) {
    super(id)
    this.leaseMillis = leaseMillis
    this.existsKey = Cells.existsKey(id)
    this.epoch = epochOf(version)
    this.firstToken = origin.token
    this.#engine = engine
    this.#origin = origin
    this.#namePrefix = namePrefix
  }

  readonly isOutdated = (): boolean => this.#engine.epoch > this.epoch

  readonly tokenAt = (version: Version): number | undefined =>
    epochOf(version) === this.epoch ? TokenRules.tokenAt(this.#origin, version) : undefined

  readonly uniqueName = (): Key => encodePart(`${this.#namePrefix}${this.#names++}`)
}
