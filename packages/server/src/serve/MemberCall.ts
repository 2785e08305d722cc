/** What the operation of a member may ask of its server (`collectionHandlers.ts`). */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type * as Stream from "effect/Stream"
import {
  attemptOf,
  clearFirst,
  contentOf,
  type Contested,
  countMiss,
  Description,
  IsReleasing,
  IsYielding,
  outsideTransactions,
  withReservedTime
} from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { currentCaller } from "../auth/Caller.ts"
import type { Need } from "../auth/needs.ts"
import { permitOf } from "../auth/Permit.ts"
import { ifPermitted, type Authorize, requirePermissions } from "../auth/permitted.ts"
import { notOffered, ReachesRawStore } from "../auth/rawStore.ts"
import type { FindDisputed, IdempotencyKey, Member, Merge, Requeuing, ServerCall } from "../collections/Kind.ts"
import type { Locks } from "../collections/locks/handlerTypes.ts"
import type { CallId, TakeId } from "../protocol/calls/callId.ts"
import { nullsHeader } from "../protocol/calls/nulls.ts"
import { signatureHeader } from "../protocol/calls/signatures.ts"
import type { Change, Opening } from "../protocol/live/liveFrames.ts"
import * as idempotency from "./calls/idempotency.ts"
import type { Call as Request } from "./calls/middleware.ts"
import type { Mutation } from "./calls/Mutation.ts"
import type { AnyEffect, PipelinedCall } from "./calls/PipelinedCall.ts"
import { seesDefects } from "./errors/visibility.ts"
import type { LiveQueries } from "./live/LiveQueries.ts"
import { sessionsIn, type Stores } from "./locks/sessionHandlers.ts"
import type { Router } from "./partitions/Router.ts"
import type { PartitionWatches } from "./outages/PartitionWatch.ts"
import { type Client, clientSchemas, rememberedOutline } from "./schemas/ClientSchemas.ts"
import { ifConfirmed } from "./schemas/ifConfirmed.ts"
import { disputesWith } from "./schemas/nullMeanings.ts"
import { noteSignature } from "./schemas/partialArguments.ts"
import { mergeOf } from "./schemas/unknownFields.ts"
import { verdictOn } from "./schemas/verdicts.ts"
import { withPositions } from "./store/withPositions.ts"

/** What a call may need of the other members. */
export interface Serving {
  readonly stores: Stores
  /** The handlers of locks for each store, by the key of the store's service. */
  readonly locks: ReadonlyMap<string, Locks>
  readonly named: (name: string) => ReadonlyArray<unknown>
  readonly live: LiveQueries
  readonly router: Router
  /** `undefined` if no member runs in partitions. */
  readonly watches: PartitionWatches | undefined
  /** Closes when the server stops. */
  readonly scope: Scope.Scope
}

/**
 * Fails with `Denied` unless the caller of a member has all these permissions. They are in `Store`. A transaction on
 * another store can't read them, so they are checked outside of it.
 */
export const requireFor = ({ store }: Member, needs: ReadonlyArray<Need>) =>
  store?.key === Store.key ? requirePermissions(needs) : outsideTransactions(requirePermissions(needs))

/** One call of a member. The operation gets it as its `ServerCall`, which is all that it may ask of the server. */
export class MemberCall implements ServerCall {
  private readonly member: Member
  private readonly server: Serving
  readonly id: CallId | undefined
  readonly authorize: Authorize
  private readonly request: Request
  private schemas: Effect.Effect<Client> | undefined
  /** Set for a call in a group: its index there. */
  position: number | undefined
  /** Set by `replacing` for such a call, if that has found changed data. */
  miss: Contested | undefined
  taken: string | undefined
  key: IdempotencyKey | undefined
  signatureCheck: Effect.Effect<void, StoreError> | undefined
  pipelined: PipelinedCall | undefined
  mutation: Mutation | undefined

  constructor(member: Member, server: Serving, id: CallId | undefined, authorize: Authorize, request: Request) {
    this.member = member
    this.server = server
    this.id = id
    this.authorize = authorize
    this.request = request
  }

  get name() {
    return this.member.name
  }

  isOverloaded() {
    return this.request.isOverloaded === true
  }

  asNewWork<A, E>(run: Effect.Effect<A, E, any>) {
    const fenced = Effect.provideService(run, IsReleasing, false)
    // On `Store`, the transaction itself has read the permission.
    return this.member.store!.key === Store.key ? fenced : Effect.tap(fenced, this.authorize(Effect.void))
  }

  get locks() {
    return this.server.locks.get(this.member.store!.key)!
  }

  get seesDefects() {
    return seesDefects
  }

  get sessions() {
    return sessionsIn(this.member.store!, this.request.headers)
  }

  openLive(opening: Opening) {
    return this.server.live.open(this.member.store!, opening, this.request)
  }

  changeLive(change: Change) {
    return this.server.live.change(change)
  }

  compatibilityOf(text: string) {
    noteSignature(this.member, this.request.client, text)
    return verdictOn(this.member, text).compatibility
  }

  /** The cast hides `Unconfirmed`, which only the client's connection sees. */
  private get clientSchemas() {
    const { client, headers } = this.request
    return (this.schemas ??= clientSchemas(
      this.member.described!,
      client,
      headers[signatureHeader]
    ) as Effect.Effect<Client>)
  }

  get findDisputed(): FindDisputed | undefined {
    const own = this.member.described!
    const { client, headers } = this.request
    return disputesWith(own, headers[nullsHeader] ?? rememberedOutline(own, client))
  }

  get learnNulls() {
    return this.request.headers[nullsHeader] === undefined ? this.clientSchemas : Effect.void
  }

  get ifConfirmed() {
    return ifConfirmed(this.member.name, this.clientSchemas)
  }

  keeping<V, A>(value: V, merged: (merge: Merge) => AnyEffect<V>, write: (value: V) => AnyEffect<A>) {
    return Effect.flatMapEager(this.clientSchemas, (client) => {
      const merge = mergeOf(this.member.name, client)
      return merge === undefined ? write(value) : Effect.flatMap(merged(merge), write)
    })
  }

  replacing<E>(isUnchanged: Effect.Effect<boolean, E, any>, write: Effect.Effect<unknown, E, any>) {
    const count = Effect.withFiber((fiber) => {
      const branch = attemptOf(fiber)!
      return Effect.map(isUnchanged, () => {
        if (this.position === undefined) countMiss(branch, contentOf(branch))
        else this.miss = contentOf(branch)
      })
    })
    // The attempt may have other calls. A branch that repeats the comparison has only the keys of this one.
    return Effect.tap(isUnchanged, (holds) => (holds ? write : Tx.transactWith(count, { store: this.member.store! })))
  }

  orNone<A, E>(operation: Effect.Effect<A, E, any>) {
    return Tx.orElse(Effect.asSome(operation), () => Effect.succeedNone)
  }

  requireWrite(names: ReadonlyArray<string>) {
    const needs = Array.from(new Set(names), (name) => ({ kind: "collection", name, isWrite: true }) as const)
    return needs.length === 0 ? Effect.void : requireFor(this.member, needs)
  }

  get permit() {
    const { name, store } = this.member
    if (store?.key !== Store.key) return Effect.undefined
    return Effect.map(currentCaller, (caller) => permitOf(caller, name))
  }

  get offersQueue() {
    const isQueue = (found?: Description.Description) =>
      found?.kind === "DJobs" && found.base.store === this.member.store
    return Effect.map(
      ReachesRawStore,
      (reaches) => (name: string) =>
        reaches || this.named(name).some((handle) => isQueue(Description.of(handle as object)))
    )
  }

  requireQueues(names: ReadonlyArray<string>) {
    return Effect.flatMap(this.offersQueue, (offers) => {
      const other = names.find((name) => !offers(name))
      return other === undefined ? Effect.void : Effect.fail(notOffered(`the job queue ${JSON.stringify(other)}`))
    })
  }

  ifWriter(write: Effect.Effect<unknown, StoreError, any>) {
    const authorize: Authorize = (run) => Effect.andThen(this.requireWrite([this.member.name]), run)
    // The call only reads, and so gives way to writers. This write must not.
    return ifPermitted(authorize, Effect.provideService(write, IsYielding, false))
  }

  clearFirst(handle: object, limit: number) {
    return clearFirst(Description.of(handle)!, limit)
  }

  check(condition: boolean) {
    return Tx.check(condition)
  }

  get version() {
    return Effect.flatMap(this.member.store!, ({ engine }) =>
      engine.streamStarts.version(Effect.map(engine.backend.read({ keys: [], ranges: [] }), ({ version }) => version))
    )
  }

  withPositions<A>(from: number, changes: Stream.Stream<A, StoreError, any>, elementAt: (version: number) => A) {
    return withPositions(this.member.store!, from, changes, elementAt)
  }

  requeue(id: TakeId, how?: Requeuing) {
    return idempotency.requeue({ name: this.member.name, store: this.member.store! }, id, this.authorize, how)
  }

  noteTaken(taken: string) {
    this.taken = taken
  }

  withJobTime<O extends object>(job: O, index: number) {
    const times = this.pipelined?.jobTimes
    return times === undefined ? job : withReservedTime(job, times, (this.position ?? 0) + index)
  }

  named(name: string) {
    return this.server.named(name)
  }
}
