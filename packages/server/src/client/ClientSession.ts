/**
 * The session of a client that has no store of its own. The session is kept in the server's store like any other, and
 * the client renews it by calls to whichever server it talks to. So it ends with the client, and not with a server or a
 * connection.
 *
 * The client counts its lease from the moment at which it sent the last renewal that got a response. Other processes
 * count from the moment at which they saw that renewal, which is later. So the client interrupts its work before
 * anybody else gets its locks.
 *
 * The session closes once it has been unused for the duration of a lease. The next use opens another one.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import { type Grace, inMillis, Lease, Owner, Renewals, SessionEnd, SessionLost } from "@weft/domain/internal/client"
import { closed, unavailable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { hasNoSession, type SessionName, sessionsTag } from "../protocol/calls/sessionHeaders.ts"
import { background, type Fork } from "./background.ts"
import { CallIds, RandomNames } from "./calls/CallIds.ts"
import { steadyMillis } from "./callTimeouts.ts"

/** The session under which a fiber's calls run. Each of these calls has the session's name in a header. */
export const UnderSession = Context.Reference<ClientSession | undefined>("@weft/server/UnderSession", {
  defaultValue: () => undefined
})

const defaultStore = "@weft/Store/default"

/** What sessions need of their connection. */
export interface Connection {
  /**
   * Sends a call that neither `maxCalls` nor the send window holds back. `collections/locks/sessionTable.ts` defines
   * the calls of sessions.
   */
  readonly call: (tag: string, payload: object) => Effect.Effect<any, StoreError>
  readonly retry: Schedule.Schedule<unknown>
  readonly grace: Grace
  readonly clock: Clock.Clock
  readonly randomName: () => string
  /** Runs an effect until the connection closes, without the locks and the transaction of the caller. */
  readonly fork: Fork
}

const isRetryable = (error: unknown): boolean => StoreError.is(error) && error.isRetryable

export class ClientSession extends SessionEnd {
  readonly connection: Connection
  readonly name: SessionName
  /** Ids for the requests that wait in the store under this session. */
  readonly requests: CallIds
  /** In milliseconds. The server sends it when the session opens. */
  leaseMillis = timeoutsOf().leaseMillis
  /** Whether a server has confirmed the session. */
  isOpen = false
  /**
   * Whether the session has ended because a server has said that it is gone, or *outdated*: from an earlier epoch of
   * the store. It is `false` if the client has given up because no server has responded for the time of a lease.
   */
  isEndedByStore = false
  #isOutdated = false
  #isStopped = false
  /** Version of the commit that opened it. */
  #version = 0
  /** The wall-clock time at which the client sent the last call that got a response. */
  #heardMillis = Number.POSITIVE_INFINITY
  readonly #opened = Deferred.makeUnsafe<void, StoreError>()

  constructor(connection: Connection, store: string) {
    const { randomName } = connection
    // Anyone who knows the name can use the session, but lists of lock owners reveal the start of the name. So the name
    // has two random halves, and the second half alone is too long to guess.
    super(randomName() + randomName())
    this.connection = connection
    this.requests = new CallIds(randomName)
    this.name = { store, session: this.id }
  }

  readonly isOutdated = (): boolean => this.#isOutdated

  /**
   * Each thing that a client holds or waits for has a request id, so the session is in use while any id is unreleased.
   */
  override isInUse(): boolean {
    return super.isInUse() || this.requests.unreleased > 0
  }

  /** Waits until a server has confirmed the session. Fails if it can't be opened. */
  readonly opened: Effect.Effect<void, StoreError> = Deferred.await(this.#opened)

  /**
   * Runs calls under the session. Interrupts them and fails with `SessionLost` when it ends. Fails with `StoreError` if
   * it can't be opened.
   */
  run<A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E | SessionLost | StoreError, R> {
    const calls = Effect.catchIf(Effect.provideService(self, UnderSession, this), hasNoSession, () => {
      this.#endByStore()
      return this.lost
    })
    return Effect.raceFirst(
      Effect.tap(calls, () => this.opened),
      Effect.andThen(this.opened, this.lost)
    )
  }

  /**
   * Starts, in the background, an idempotent call that releases something, such as a lock. Retries it
   * until a server responds. If that takes longer than a lease, or if the call fails with an error that `isHarmless`
   * does not accept, this ends the whole session, which releases everything.
   */
  settle<A, E>(
    self: Effect.Effect<A, E>,
    isHarmless: (error: unknown) => boolean = () => false
  ): Fiber.Fiber<A, E | SessionLost | StoreError> {
    const schedule = Schedule.upTo(this.connection.retry, { duration: this.leaseMillis })
    const noted = Effect.tap(self, () => Effect.sync(() => this.connection.grace.noteResponse()))
    return this.connection.fork(
      Effect.tapError(this.run(Effect.retry(noted, { schedule, while: isRetryable })), (error) =>
        Effect.sync(() => {
          if (!(SessionLost.is(error) || isHarmless(error))) this.end(`a release failed: ${String(error)}`)
        })
      )
    )
  }

  /**
   * Waits for a fiber that `settle` has started, but at most for the grace period (`Grace`). So a program can end even
   * while its server does not respond.
   */
  withinGrace(settled: Fiber.Fiber<unknown, unknown>): Effect.Effect<void> {
    return Effect.asVoid(this.connection.grace.waitUnlessDown(Fiber.await(settled)))
  }

  /** Opens the session, renews it until it ends, and closes it when the work under it has ended. */
  live(lease: Effect.Effect<number | undefined, StoreError>, owner: string | undefined): Effect.Effect<void> {
    const renewals = Effect.flatMap(lease, (millis) => this.#openAndRenew(millis, owner))
    const ended = Effect.catch(Effect.raceFirst(renewals, this.lost), (error) =>
      Effect.sync(() => this.abandon(StoreError.is(error) ? error : unavailable(error.message)))
    )
    const idle = Effect.suspend(() => Effect.timeoutOption(this.idle, this.leaseMillis))
    return Effect.andThen(Effect.andThen(ended, idle), this.close)
  }

  /** Ends the session in this client. Callers that still wait for it to open fail with `error`. */
  abandon(error: StoreError): void {
    Deferred.doneUnsafe(this.#opened, Effect.fail(error))
    this.end(error.reason.message)
  }

  /**
   * Ends the session because the client is shutting down. Its jobs and items then go back to their queues without
   * counting as a failed attempt, unless the lease was lost before.
   */
  stop(error: StoreError): void {
    this.#isStopped = !this.isLost()
    this.abandon(error)
  }

  /** Tells a server to remove the session. If no server responds, the session expires like that of a dead client. */
  readonly close: Effect.Effect<void> = Effect.suspend(() =>
    this.isOpen
      ? Effect.ignore(this.connection.grace.waitUnlessDown(this.#call("close", { isStopped: this.#isStopped })))
      : Effect.void
  )

  #call(operation: "open" | "renew" | "close", payload: object): Effect.Effect<any, StoreError> {
    const sentMillis = this.connection.clock.currentTimeMillisUnsafe()
    const call = this.connection.call(`${sessionsTag(this.name.store)}.${operation}`, { session: this.id, ...payload })
    return Effect.tap(call, () => Effect.sync(() => (this.#heardMillis = sentMillis)))
  }

  /**
   * Whether the lease is over according to the wall clock. If the machine has slept, the lease is really over, although
   * its timer has not noticed. But the wall clock may also just have been changed, so this is only a suspicion.
   */
  mayBeOver(): boolean {
    return this.connection.clock.currentTimeMillisUnsafe() - this.#heardMillis > this.leaseMillis
  }

  #now(): number {
    return steadyMillis(this.connection.clock)
  }

  /** Opens the session and keeps renewing it. Ends it when no renewal has had a response for the time of a lease. */
  readonly #openAndRenew = (givenMillis: number | undefined, owner: string | undefined) =>
    Effect.gen({ self: this }, function* () {
      const sentMillis = this.#now()
      const { leaseMillis, version } = yield* this.#call("open", { leaseMillis: givenMillis, owner })
      this.#version = version
      this.leaseMillis = leaseMillis
      // If opening took long, for example because the call waited for a connection, too little of the lease may be left
      // for a renewal. In that case the session counts as open only after a first renewal, which is sent immediately
      // and may take a whole lease.
      const isLate = this.#now() - sentMillis > leaseMillis / 4
      if (!isLate) this.#confirm()
      const sinceMillis = isLate ? this.#now() : sentMillis
      const renewals = new Renewals({
        clock: this.connection.clock,
        leaseMillis,
        sinceMillis,
        retriesAfterPause: false
      })
      yield* Effect.forkChild(this.#stopWhenUnused)
      yield* renewals.run(this.#renew, isLate ? sinceMillis : undefined)
      this.abandon(unavailable(`no server responded to a renewal for ${leaseMillis} ms`))
    })

  readonly #stopWhenUnused = Effect.gen({ self: this }, function* () {
    // The check and the stop are one synchronous step, so no request comes between them.
    while (this.isInUse()) yield* this.untilUnused(this.leaseMillis)
    this.stop(unavailable("it held nothing for a whole lease"))
  })

  #confirm(): void {
    this.isOpen = true
    this.connection.grace.noteResponse()
    Deferred.doneUnsafe(this.#opened, Effect.void)
  }

  /** Returns whether the session is renewed. If not, it has ended. */
  readonly #renew: Effect.Effect<boolean> = Effect.suspend(() => {
    const renewal = Effect.suspend(() => this.#call("renew", { version: this.#version }))
    return Effect.match(Effect.retry(renewal, { schedule: this.connection.retry, while: isRetryable }), {
      onFailure: (error) => {
        this.abandon(error)
        return false
      },
      onSuccess: (state) => {
        if (state === "open") {
          this.#confirm()
          return true
        }
        this.#isOutdated = state === "outdated"
        this.#endByStore()
        return false
      }
    })
  })

  /** Asks a server whether the session is still open. */
  readonly confirm: Effect.Effect<boolean> = Effect.suspend(() =>
    Effect.raceFirst(Effect.as(Effect.ignore(this.lost), false), this.#renew)
  )

  checkIfOverdue(): Effect.Effect<unknown> | undefined {
    return this.isOpen && this.mayBeOver() ? this.confirm : undefined
  }

  #endByStore(): void {
    this.isEndedByStore ||= !this.isLost() || this.#isOutdated
    this.end("the store no longer has it")
  }
}

/**
 * Returns the function that gives a connection's session in a store. It begins to open one if there is none. The
 * sessions close with the scope.
 */
export const makeSessions = Effect.fnUntraced(function* (options: Pick<Connection, "call" | "grace" | "retry">) {
  const context = yield* Effect.context()
  const connection: Connection = {
    ...options,
    clock: yield* Clock.Clock,
    randomName: yield* RandomNames,
    fork: yield* background
  }
  const sessions = new Map<string, ClientSession>()
  const closedError = closed("its connection was closed")
  let isClosed = false
  yield* Effect.addFinalizer(() => {
    isClosed = true
    const open = [...sessions.values()].filter((session) => !session.isLost())
    for (const session of open) session.stop(closedError)
    return Effect.forEach(open, ({ close }) => close, { concurrency: "unbounded", discard: true })
  })
  const session = (store = defaultStore): Effect.Effect<ClientSession> =>
    Effect.withFiber((fiber) => {
      const known = sessions.get(store)
      known?.noteUse()
      if (known?.isLost() === false) return Effect.succeed(known)
      const next = new ClientSession(connection, store)
      sessions.set(store, next)
      const lease = fiber.getRef(Lease) ?? Context.get(context, Lease)
      const owner = Context.getOrUndefined(fiber.context, Owner) ?? Context.get(context, Owner)
      if (isClosed) next.abandon(closedError)
      else connection.fork(next.live(lease === undefined ? Effect.undefined : inMillis("A lease", lease), owner))
      return Effect.succeed(next)
    })
  return { connection, session, hasSession: () => sessions.size > 0 }
})
