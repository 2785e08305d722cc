/**
 * Grants turns, which are short exclusive leases on hot keys, to the clients of a store. The wait queue is in this
 * process's memory. A server uses it for all kinds of stores. The wrapped backend learns nothing of these turns.
 *
 * A client asks for a turn with a read (`ReadRequest.turn`), and the reply waits until the turn has come. The turn ends
 * with a commit that is marked `turn: "ends"`, or after `turnLeaseMillis`. Meanwhile, other clients' commits that set
 * the field `turn` are rejected if they write one of its keys. docs/internals/TURNS.md has the whole picture.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as FiberSet from "effect/FiberSet"
import type * as Scope from "effect/Scope"
import type { CommitRequest, ReadReply, ReadRequest, Reply, TurnRequest } from "../core/commits/Commit.ts"
import { maxTurnWaitMillis, maxUserTurns, turnLeaseMillis, TurnQueue, turnUseOf } from "../core/commits/Turns.ts"
import type { Backend } from "./Backend.ts"
import type { StoreError } from "./StoreError.ts"

type BackendService = Backend["Service"]
type Fork = (effect: Effect.Effect<void>) => Fiber.Fiber<void>

interface Waiter {
  readonly client: string
  /** Tells apart the turns that one client has at the same time. */
  readonly turnNumber: number | undefined
  readonly user: string | undefined
  /** Completes with `true` when the turn begins, or with `false` if the wait ends without a turn. */
  readonly granted: Deferred.Deferred<boolean>
  /** Ends the wait, or later the turn. */
  timer: Fiber.Fiber<void> | undefined
}

class TurnGranter {
  private readonly store: BackendService
  private readonly fork: Fork
  private readonly queue = new TurnQueue<Waiter>()
  /**
   * How many turns each user holds or waits for, to enforce `maxUserTurns`. A limit per client would not be enough,
   * because a user can make up any number of client ids.
   */
  private readonly counts = new Map<string | undefined, number>()

  constructor(store: BackendService, fork: Fork) {
    this.store = store
    this.fork = fork
  }

  readonly read = (request: ReadRequest): Effect.Effect<ReadReply, StoreError> => {
    const { turn } = request
    if (turn === undefined) return this.store.read(request)
    return Effect.flatMap(this.acquire(turn), (hasTurn) =>
      Effect.map(this.store.read({ keys: request.keys, ranges: request.ranges }), (reply) => ({ ...reply, hasTurn }))
    )
  }

  readonly commit = (requests: ReadonlyArray<CommitRequest>): Effect.Effect<ReadonlyArray<Reply>, StoreError> => {
    const turnInfo = turnUseOf(requests)
    if (turnInfo === undefined) return this.store.commit(requests)
    return Effect.suspend(() => {
      const leasedKeys = this.queue.size === 0 ? [] : requests.map((request) => this.queue.takenKeyOf(request))
      // A request that writes a key of another client's turn must be rejected. But it may be a copy of a request that
      // has taken effect already. So it goes to the store as a *seal*, which rejects its id unless an earlier copy has
      // taken effect. Requests that depend on a rejected one have no effect either.
      const sent = requests.map((request, i): CommitRequest =>
        leasedKeys[i] === undefined ? { ...request, turn: undefined } : { ...request, turn: undefined, seal: true }
      )
      // The turns that end with this batch. They end after the store has replied, whatever the reply is.
      const endedWaiters = turnInfo.endedTurns.flatMap(
        (turnNumber) => this.queue.waiterOf(turnInfo.client, turnNumber) ?? []
      )
      const replies = Effect.map(this.store.commit(sent), (all) =>
        all.map((reply, i) =>
          leasedKeys[i] !== undefined && reply._tag === "Conflict" ? { ...reply, takenKey: leasedKeys[i] } : reply
        )
      )
      return endedWaiters.reduce((rest, waiter) => Effect.ensuring(rest, this.endEffect(waiter)), replies)
    })
  }

  /**
   * Waits for a turn, and returns whether it was granted. The request replaces the client's earlier request with the
   * same `turnNumber`.
   */
  private acquire({ client, keys, turnNumber, user }: TurnRequest): Effect.Effect<boolean> {
    return Effect.suspend(() => {
      const earlier = this.queue.waiterOf(client, turnNumber)
      if (earlier !== undefined) this.end(earlier)
      if (keys.length === 0 || this.counts.get(user) === maxUserTurns) return Effect.succeed(false)
      const waiter: Waiter = { client, turnNumber, user, granted: Deferred.makeUnsafe(), timer: undefined }
      this.count(waiter, 1)
      if (this.queue.join(client, keys, waiter, turnNumber)) this.begin([waiter])
      else this.endAfter(waiter, maxTurnWaitMillis)
      return Effect.onInterrupt(Deferred.await(waiter.granted), () => this.endEffect(waiter))
    })
  }

  private count({ user }: Waiter, change: 1 | -1): void {
    const count = (this.counts.get(user) ?? 0) + change
    if (count === 0) this.counts.delete(user)
    else this.counts.set(user, count)
  }

  private begin(newHolders: ReadonlyArray<Waiter>): void {
    for (const waiter of newHolders) this.endAfter(waiter, turnLeaseMillis)
    for (const { granted } of newHolders) Deferred.doneUnsafe(granted, Effect.succeed(true))
  }

  private endAfter(waiter: Waiter, millis: number): void {
    waiter.timer?.interruptUnsafe()
    waiter.timer = this.fork(Effect.delay(this.endEffect(waiter), millis))
  }

  private endEffect(waiter: Waiter): Effect.Effect<void> {
    return Effect.sync(() => this.end(waiter))
  }

  /** Ends a turn or the wait for one, and begins the turns of the waiters that it has blocked. */
  private end(waiter: Waiter): void {
    if (this.queue.waiterOf(waiter.client, waiter.turnNumber) !== waiter) return
    const newHolders = this.queue.leave(waiter.client, waiter.turnNumber)
    this.count(waiter, -1)
    waiter.timer?.interruptUnsafe()
    this.begin(newHolders)
    Deferred.doneUnsafe(waiter.granted, Effect.succeed(false))
  }
}

/**
 * Returns a store whose `read` and `commit` support turns. The caller must set `Capabilities.hasKeyTurns`, so that
 * clients ask for them.
 */
export const withTurns = <S extends BackendService>(store: S): Effect.Effect<S, never, Scope.Scope> =>
  Effect.map(FiberSet.makeRuntime(), (fork) => {
    const { commit, read } = new TurnGranter(store, fork)
    return { ...store, read, commit }
  })
