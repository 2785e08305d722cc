/**
 * Sends the calls of a process to the location where its store is now (docs/internals/MOVES.md). `Store.layer` wraps
 * its backend in this decorator, unless the store is in memory or follows moves by itself.
 *
 * A *mover* is the program that moves the store. It announces each step in the *fence*, a cell of the old location
 * (`core/MoveCells.ts`). Two rules keep a process from using a location that the store has left, and neither costs a
 * round trip:
 *
 * - Each commit checks that the fence has not changed since the process has read it.
 * - The process returns no reply from an epoch in which it has not read the fence.
 *
 * To an engine, a move then looks like a new epoch. A call that names the fence itself comes from a mover, and is
 * passed on unchanged.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Backend, Capabilities, ReadCache } from "../../../backend/Backend.ts"
import { backendLogs } from "../../../backend/backendLogs.ts"
import { descriptionsOf } from "../../../backend/copies.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { askForTime } from "../../../backend/time/storeTime.ts"
import type {
  AskedId,
  Change,
  CommitRequest,
  Outcome,
  ReadCheck,
  ReadRequest,
  Reply
} from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { arrivalKey, arrivals, fence } from "../../../core/MoveCells.ts"
import { toCounter } from "../../../core/values/Value.ts"
import { locationOf } from "../../../backend/identity/identityCells.ts"
import { type Location, StoreLocator } from "./StoreLocator.ts"

type Service = Backend["Service"]
type Requests = ReadonlyArray<CommitRequest>
type Replies = ReadonlyArray<Reply>

const isFence = ({ key }: { readonly key: Key }): boolean => key === fence

const isOfMover = ({ reads }: CommitRequest): boolean => reads.some(isFence)

const isCommitted = ({ _tag }: Reply | Outcome): boolean => _tag === "Committed"

const endOf = (change: Change) => (change._tag === "Gap" ? change.to : change.version)

/**
 * Returns the members of a backend that differ from location to location. `capabilities` may have getters, so it is
 * copied by its property descriptors.
 */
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
  const { atMillis, base, durability, id, isRelayed, ranges, resolvedBelow, seal, turn, turnNumber, writes } = request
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
    turnNumber
  }
  return checked satisfies Record<keyof CommitRequest, unknown>
}

class Forwarding {
  readonly backend: Service
  readonly first: Service
  private readonly locator: StoreLocator
  /**
   * The client ids of this process's commits that a move has rejected. The commits of these clients can only be in
   * locations that this process has used. So for these clients, `outcome` need not look for moves that this process has
   * missed.
   */
  private readonly ownClients = new Set<string>()

  constructor(first: Service, scope: Scope.Scope, context: Context.Context<never>) {
    this.first = first
    const locator = (this.locator = new StoreLocator(first, scope, context, () => {
      Object.assign(this.backend, membersOf(locator.location.backend, locator.redirect?.name))
      // Engines continue reporting outages to the log of the earlier location. That log must probe the location where
      // the store is now, because one of the two may be up while the other is down.
      const log = backendLogs.get(locator.location.origin?.location.backend)
      if (log !== undefined) log.probe = askForTime(this.backend)
    }))
    this.backend = {
      ...first,
      ...membersOf(first),
      read: this.read,
      commit: (requests) => this.commit(requests, locator.location.backend),
      changes: this.changes,
      outcome: (id) => Effect.suspend(() => this.outcome(id, locator.location)),
      raiseEpoch: first.raiseEpoch && ((above) => locator.location.backend.raiseEpoch!(above)),
      location: () => locationOf(locator.location.backend),
      readCache: readCacheOf(locator)
    }
  }

  /**
   * Reads from the current location. Callers may keep the effect and run it again, so it looks up the location each
   * time.
   */
  private readonly read: Service["read"] = (request) =>
    Effect.suspend(() => {
      const { location } = this.locator
      const read = location.confirmedAt < 0 ? readWithFence(location, request) : location.backend.read(request)
      return Effect.flatMap(read, (reply) => {
        if (location.isReadable(reply.version) || request.keys[0] === fence) return Effect.succeed(reply)
        // The reply is from an epoch in which the fence was not read. Even if the store turns out to be here now, it
        // may have been away when the reply was made. So the read is repeated in any case.
        return Effect.andThen(this.untilReadable, this.read(request))
      })
    })

  private get untilReadable(): Effect.Effect<void, StoreError> {
    return this.locator.pollUntil((found) => found !== "moved")
  }

  commit<E>(
    requests: Requests,
    sender: { readonly commit: (requests: Requests) => Effect.Effect<Replies, E> }
  ): Effect.Effect<Replies, E | StoreError> {
    const { location } = this.locator
    const checked = requests.map((request) => withCheck(request, location.check))
    return Effect.flatMap(sender.commit(checked), (replies) =>
      replies.every(isCommitted) ? Effect.succeed(replies) : this.afterRejection(location, requests, replies)
    )
  }

  /**
   * Handles the replies that are rejections because of a move. It waits until the move is over, and replaces these
   * replies by `TooOld`, which makes their transactions run again. If an engine has sent such a request before, it
   * first asks for its outcome.
   */
  private afterRejection(location: Location, requests: Requests, replies: Replies): Effect.Effect<Replies, StoreError> {
    const isDueToMove = replies.map((reply, i) => {
      if (reply._tag === "Committed" || reply._tag === "Refused" || isOfMover(requests[i]!)) return false
      return !location.isReadable(reply.version) || (reply._tag === "Conflict" && reply.keys.some(isFence))
    })
    const last = replies[isDueToMove.lastIndexOf(true)]
    if (last === undefined || last._tag === "Refused") return Effect.succeed(replies)
    for (const { id, isRelayed } of requests) if (id !== undefined && !isRelayed) this.ownClients.add(id.client)
    const locator = this.locator
    const finalReplies = Effect.sync(() => {
      const tooOld: Reply = { _tag: "TooOld", version: Math.max(locator.location.confirmedAt, 0), versionWatermark: 0 }
      return replies.map((reply, i) => (isDueToMove[i] ? tooOld : reply))
    })
    // The wait below may fail, and an error would tell the engine that nothing was applied. So if some requests have
    // committed, this returns immediately, and the next attempts of the others wait instead.
    if (replies.some(isCommitted)) return finalReplies
    return Effect.andThen(
      locator.pollUntil((found) => found === "open" && locator.location.confirmedAt >= last.version),
      finalReplies
    )
  }

  /**
   * Returns the outcome of a commit. Outcomes don't move with the store, and a location returns `Rejected` for an id
   * that another location has committed. So this asks each location in which the store has been since the id was made.
   * If this process has never opened one of these locations, the result is `Forgotten`.
   */
  private outcome(id: AskedId, location: Location): Effect.Effect<Outcome, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const { minEpoch = 0 } = id
      const followed = new Set<Key>()
      // Each location is asked only about the time since the store came there. It may be a server, which need not
      // respond for the time before.
      const ask = (at: Location) => at.backend.outcome({ ...id, minEpoch: Math.max(minEpoch, at.firstEpoch) })
      let outcome = yield* ask(location)
      for (let at = location; at.origin && minEpoch < at.firstEpoch && !isCommitted(outcome); at = at.origin.location) {
        const earlier = yield* ask(at.origin.location)
        if (earlier._tag !== "Rejected") outcome = earlier
        followed.add(arrivalKey(at.origin.mover))
      }
      if (isCommitted(outcome) || this.ownClients.has(id.client)) return outcome
      // The id may be that of another process, which has followed a move that this process has not noticed. Each
      // completed move leaves an *arrival* cell in the store, so these cells tell whether a location was not asked.
      const { ranges } = yield* this.read({ keys: [], ranges: [arrivals] })
      if (this.locator.location !== location) return yield* this.outcome(id, this.locator.location)
      const hasAskedAll = ranges[0]!.every(({ cell, key }) => followed.has(key) || toCounter(cell.value)! < minEpoch)
      return hasAskedAll ? outcome : { _tag: "Forgotten" }
    })
  }

  /** Streams the changes of the current location. After a move, it continues in the new location from where it was. */
  private readonly changes: Service["changes"] = (request) =>
    Stream.suspend(() => {
      const { location } = this.locator
      let { from } = request
      const untilMoved = Stream.mapArrayEffect(location.backend.changes(request), (changes) => {
        const end = endOf(changes.at(-1)!)
        const passOn = () => {
          if (this.locator.location !== location || !location.isReadable(end)) return Effect.fail("moved" as const)
          from = end
          return Effect.succeed(changes)
        }
        return location.isReadable(end) ? passOn() : Effect.flatMap(this.untilReadable, passOn)
      })
      return Stream.catch(untilMoved, (error) =>
        error === "moved" ? this.changes({ ...request, from }) : Stream.fail(error)
      )
    })
}

/** The first read of a process also reads the fence, which saves a short-lived process a round trip. */
const readWithFence = (location: Location, request: ReadRequest) =>
  Effect.map(location.backend.read({ ...request, keys: [...request.keys, fence] }), (reply) => {
    const isUsual = reply.cells.at(-1) === undefined && locationOf(location.backend).loss === location.loss
    if (isUsual && location.confirmedAt < 0) location.confirmedAt = reply.version
    return { ...reply, cells: reply.cells.slice(0, -1) }
  })

/**
 * Returns a read cache that delegates to the cache of the current location. It counts as empty in an epoch in which the
 * fence was not read. The cache of a file needs that check: it reads from the file, and so may reach a new epoch before
 * any reply does.
 */
const readCacheOf = (locator: StoreLocator): ReadCache => {
  const cache = () => locator.location.backend.readCache
  return {
    version: () => {
      const version = cache()?.version() ?? -1
      return locator.location.isReadable(version) ? version : -1
    },
    cell: (key) => (cache() === undefined ? "unknown" : cache()!.cell(key)),
    range: (range) => cache()?.range(range),
    read: (request) => cache()?.read?.(request),
    confirmations: () => cache()?.confirmations?.() ?? 0,
    recentKeys: (from, to, channels, cells) => cache()?.recentKeys?.(from, to, channels, cells) ?? [],
    willHear: (channels) => cache()?.willHear?.(channels) ?? true,
    expectTurn: (reads) => cache()?.expectTurn?.(reads),
    sharesCalls: () => cache()?.sharesCalls?.() ?? false,
    evict: (used) => cache()?.evict?.(used)
  }
}

const forwardings = /* @__PURE__ */ descriptionsOf<Forwarding>("backend's forwarding")

/** Whether a store's data ends with its processes. Such a store can't move, so it needs no fence. */
export const isInMemory = ({ capabilities, sync }: Service): boolean =>
  sync !== undefined || capabilities.isEphemeral === true

/**
 * Returns a backend that follows its store when that moves. Returns `backend` itself if it follows moves already, or
 * can't move. The locations that it opens later close with the scope.
 */
export const forwarding = Effect.fnUntraced(function* (backend: Service) {
  if (backend.capabilities.followsMoves === true || isInMemory(backend)) return backend
  const made = new Forwarding(backend, yield* Scope.fork(yield* Effect.scope), yield* Effect.context<never>())
  return forwardings.set(made.backend, made)
})

/** Returns the backend at the URL of this process, wherever the store is now. */
export const firstLocationOf = (backend: Service): Service => forwardings.get(backend)?.first ?? backend

/** Adds the check of the fence to a request that does not go through `backend.commit`, and sends it by `send`. */
export const sendFenced = <E>(
  backend: Service,
  request: CommitRequest,
  send: (request: CommitRequest) => Effect.Effect<Reply, E>
): Effect.Effect<Reply, E | StoreError> => {
  const sender = { commit: (requests: Requests) => Effect.forEach(requests, (each) => send(each)) }
  const sent = forwardings.get(backend)?.commit([request], sender) ?? sender.commit([request])
  return Effect.map(sent, ([reply]) => reply!)
}
