/**
 * Sends the calls of a process to the place where its store is now (docs/internals/MOVES.md). `Store.layer` wraps its
 * backend in this one, unless the store is in memory or follows moves by itself.
 *
 * A *mover* is the program that moves the store. It announces each step in the *fence*, a cell of the old place
 * (`core/MoveCells.ts`). Two rules keep a process from using a place that the store has left, and neither costs a round
 * trip:
 *
 * - Each commit checks that the fence has not changed since the process has read it.
 * - The process passes on no reply from an epoch in which it has not read the fence.
 *
 * To an engine, a move then looks like a new epoch. A call that names the fence is a mover's, and passes as it is.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Backend, Capabilities, ReadCache } from "../../backend/Backend.ts"
import { backendLogs } from "../../backend/backendLogs.ts"
import { descriptionsOf } from "../../backend/copies.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { askForTime } from "../../backend/time/storeTime.ts"
import type {
  AskedId,
  Change,
  CommitRequest,
  Outcome,
  ReadCheck,
  ReadRequest,
  Reply
} from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import { arrivalKey, arrivals, fence } from "../../core/MoveCells.ts"
import { toCounter } from "../../core/values/Value.ts"
import { placeOf } from "./identityCells.ts"
import { type Place, Whereabouts } from "./Whereabouts.ts"

type Service = Backend["Service"]
type Requests = ReadonlyArray<CommitRequest>
type Replies = ReadonlyArray<Reply>

const isFence = ({ key }: { readonly key: Key }): boolean => key === fence

const isOfMover = ({ reads }: CommitRequest): boolean => reads.some(isFence)

const isCommitted = ({ _tag }: Reply | Outcome): boolean => _tag === "Committed"

const endOf = (change: Change) => (change._tag === "Gap" ? change.to : change.version)

/** What differs from place to place. `capabilities` may have getters. */
const membersOf = ({ capabilities, external, hasWriterLease, inbox }: Service, movedTo?: string) => ({
  capabilities: Object.defineProperties({} as Capabilities, {
    ...Object.getOwnPropertyDescriptors(capabilities),
    ...Object.getOwnPropertyDescriptors({ followsMoves: true, movedTo })
  }),
  external,
  hasWriterLease,
  inbox
})

/**
 * Adds the check of the fence to a request. It copies the fields by hand, because each spread makes a single commit 1 %
 * slower. `satisfies` notices a missing field.
 */
const withCheck = (request: CommitRequest, check: ReadCheck): CommitRequest => {
  if (request.id === undefined) return request
  const { length } = request.reads
  const reads = new Array<ReadCheck>(length + 1)
  for (let i = 0; i < length; i++) {
    reads[i] = request.reads[i]!
    if (isFence(reads[i]!)) return request
  }
  reads[length] = check
  const { atMillis, base, durability, id, isRelayed, ranges, resolvedBelow, seal, turn, turnSlot, writes } = request
  const checked = {
    id,
    resolvedBelow,
    base,
    atMillis,
    reads,
    ranges,
    writes,
    durability,
    isRelayed,
    seal,
    turn,
    turnSlot
  }
  return checked satisfies Record<keyof CommitRequest, unknown>
}

class Forwarding {
  readonly backend: Service
  readonly first: Service
  private readonly where: Whereabouts
  /**
   * Clients of this process that a move has stopped. Their commits can only be in places that this process has been to,
   * so `outcome` need not look for others.
   */
  private readonly ownClients = new Set<string>()

  constructor(first: Service, scope: Scope.Scope, context: Context.Context<never>) {
    this.first = first
    const where = (this.where = new Whereabouts(first, scope, context, () => {
      Object.assign(this.backend, membersOf(where.place.backend, where.away?.name))
      // Engines still report to the log of an earlier place, which may be up while the store is down, or the reverse.
      const log = backendLogs.get(where.place.origin?.place.backend)
      if (log !== undefined) log.probe = askForTime(this.backend)
    }))
    this.backend = {
      ...first,
      ...membersOf(first),
      read: this.read,
      commit: (requests) => this.commit(requests, where.place.backend),
      changes: this.changes,
      outcome: (id) => Effect.suspend(() => this.outcome(id, where.place)),
      raiseEpoch: first.raiseEpoch && ((above) => where.place.backend.raiseEpoch!(above)),
      place: () => placeOf(where.place.backend),
      readCache: readCacheOf(where)
    }
  }

  /** Callers may keep the effect and run it again, so it looks for the place each time. */
  private readonly read: Service["read"] = (request) =>
    Effect.suspend(() => {
      const { place } = this.where
      const read = place.readableAt < 0 ? readWithFence(place, request) : place.backend.read(request)
      return Effect.flatMap(read, (reply) => {
        if (place.isReadable(reply.version) || request.keys[0] === fence) return Effect.succeed(reply)
        // The store may have left and come back since the reply, so the reply is of no use either way.
        return Effect.andThen(this.untilReadable, this.read(request))
      })
    })

  private get untilReadable(): Effect.Effect<void, StoreError> {
    return this.where.lookUntil((found) => found !== "moved")
  }

  commit<E>(
    requests: Requests,
    sender: { readonly commit: (requests: Requests) => Effect.Effect<Replies, E> }
  ): Effect.Effect<Replies, E | StoreError> {
    const { place } = this.where
    const checked = requests.map((request) => withCheck(request, place.check))
    return Effect.flatMap(sender.commit(checked), (replies) =>
      replies.every(isCommitted) ? Effect.succeed(replies) : this.afterRejection(place, requests, replies)
    )
  }

  /**
   * Waits out a move that has made the store reject requests, and answers these with `TooOld`. Their transactions then run
   * again. An engine that has sent a request before asks for its outcome first.
   */
  private afterRejection(place: Place, requests: Requests, replies: Replies): Effect.Effect<Replies, StoreError> {
    const isDueToMove = replies.map((reply, i) => {
      if (reply._tag === "Committed" || reply._tag === "Refused" || isOfMover(requests[i]!)) return false
      return !place.isReadable(reply.version) || (reply._tag === "Conflict" && reply.keys.some(isFence))
    })
    const last = replies[isDueToMove.lastIndexOf(true)]
    if (last === undefined || last._tag === "Refused") return Effect.succeed(replies)
    for (const { id, isRelayed } of requests) if (id !== undefined && !isRelayed) this.ownClients.add(id.client)
    const where = this.where
    const answers = Effect.sync(() => {
      const tooOld: Reply = { _tag: "TooOld", version: Math.max(where.place.readableAt, 0), versionWatermark: 0 }
      return replies.map((reply, i) => (isDueToMove[i] ? tooOld : reply))
    })
    // An error would say that nothing was applied. The next attempts wait instead.
    if (replies.some(isCommitted)) return answers
    return Effect.andThen(
      where.lookUntil((found) => found === "open" && where.place.readableAt >= last.version),
      answers
    )
  }

  /**
   * Ids stay in the place that has got them, and a place answers `Rejected` for what another has committed. So this asks
   * each place in which the store was since the id was made. If this process has not been to one, it can't tell.
   */
  private outcome(id: AskedId, place: Place): Effect.Effect<Outcome, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const { minEpoch = 0 } = id
      const followed = new Set<Key>()
      // A place may be a server, which need not answer for the time before the store came there.
      const ask = (at: Place) => at.backend.outcome({ ...id, minEpoch: Math.max(minEpoch, at.firstEpoch) })
      let outcome = yield* ask(place)
      for (let at = place; at.origin && minEpoch < at.firstEpoch && !isCommitted(outcome); at = at.origin.place) {
        const earlier = yield* ask(at.origin.place)
        if (earlier._tag !== "Rejected") outcome = earlier
        followed.add(arrivalKey(at.origin.mover))
      }
      if (isCommitted(outcome) || this.ownClients.has(id.client)) return outcome
      // The id may be that of another process, which has followed a move that this one has not noticed.
      const { ranges } = yield* this.read({ keys: [], ranges: [arrivals] })
      if (this.where.place !== place) return yield* this.outcome(id, this.where.place)
      const hasAskedAll = ranges[0]!.every(({ cell, key }) => followed.has(key) || toCounter(cell.value)! < minEpoch)
      return hasAskedAll ? outcome : { _tag: "Forgotten" }
    })
  }

  private readonly changes: Service["changes"] = (request) =>
    Stream.suspend(() => {
      const { place } = this.where
      let { from } = request
      const untilMoved = Stream.mapArrayEffect(place.backend.changes(request), (changes) => {
        const end = endOf(changes.at(-1)!)
        const passOn = () => {
          if (this.where.place !== place || !place.isReadable(end)) return Effect.fail("moved" as const)
          from = end
          return Effect.succeed(changes)
        }
        return place.isReadable(end) ? passOn() : Effect.flatMap(this.untilReadable, passOn)
      })
      return Stream.catch(untilMoved, (error) =>
        error === "moved" ? this.changes({ ...request, from }) : Stream.fail(error)
      )
    })
}

/** The first read of a process also reads the fence, which saves a short process a round trip. */
const readWithFence = (place: Place, request: ReadRequest) =>
  Effect.map(place.backend.read({ ...request, keys: [...request.keys, fence] }), (reply) => {
    const isUsual = reply.cells.at(-1) === undefined && placeOf(place.backend).loss === place.loss
    if (isUsual && place.readableAt < 0) place.readableAt = reply.version
    return { ...reply, cells: reply.cells.slice(0, -1) }
  })

/** The cache of a file reads from the file, so it may reach a new epoch before any reply does. */
const readCacheOf = (where: Whereabouts): ReadCache => {
  const cache = () => where.place.backend.readCache
  return {
    version: () => {
      const version = cache()?.version() ?? -1
      return where.place.isReadable(version) ? version : -1
    },
    cell: (key) => (cache() === undefined ? "unknown" : cache()!.cell(key)),
    range: (range) => cache()?.range(range),
    confirmations: () => cache()?.confirmations?.() ?? 0,
    recentKeys: (from, to, channels, cells) => cache()?.recentKeys?.(from, to, channels, cells) ?? [],
    willHear: (channels) => cache()?.willHear?.(channels) ?? true,
    evict: (used) => cache()?.evict?.(used)
  }
}

const forwardings = /* @__PURE__ */ descriptionsOf<Forwarding>("backend's forwarding")

/** Whether a store's data ends with its processes. Such a store can't move, so it needs no fence. */
export const isInMemory = ({ capabilities, sync }: Service): boolean =>
  sync !== undefined || capabilities.isEphemeral === true

/** Returns a backend that follows its store, or `backend` if that needs nothing. Later places close with the scope. */
export const forwarding = Effect.fnUntraced(function* (backend: Service) {
  if (backend.capabilities.followsMoves === true || isInMemory(backend)) return backend
  const made = new Forwarding(backend, yield* Scope.fork(yield* Effect.scope), yield* Effect.context<never>())
  return forwardings.set(made.backend, made)
})

/** Returns the backend at the address of this process, wherever the store is now. */
export const firstPlaceOf = (backend: Service): Service => forwardings.get(backend)?.first ?? backend

/** Fences a request that `send` takes to the store past `backend.commit`. */
export const sendFenced = <E>(
  backend: Service,
  request: CommitRequest,
  send: (request: CommitRequest) => Effect.Effect<Reply, E>
): Effect.Effect<Reply, E | StoreError> => {
  const sender = { commit: (requests: Requests) => Effect.forEach(requests, (each) => send(each)) }
  const sent = forwardings.get(backend)?.commit([request], sender) ?? sender.commit([request])
  return Effect.map(sent, ([reply]) => reply!)
}
