/**
 * TypeScript types for collections over RPC: the input and the result of every operation of a map, a queue and so on.
 * `Rpcs<C>` is the type of the RPC group for a record of collections. `Client<C>` is the same record with handles that
 * call a server.
 */
import type * as Option from "effect/Option"
import type * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcSchema from "effect/rpc/RpcSchema"
import type { Change, Followed, Options as ChangesOptions } from "@weft/domain/Changes"
import type { Stamp } from "@weft/domain/core/keys/Key"
import type { Version } from "@weft/domain/core/commits/Version"
import type { DBytes, Part } from "@weft/domain/DBytes"
import type { DCounter } from "@weft/domain/DCounter"
import type { DDoc } from "@weft/domain/DDoc"
import type { DJobs, Job, State } from "@weft/domain/DJobs"
import type { DList, Slice } from "@weft/domain/DList"
import type { DMap, MapIndex, Page, Versioned } from "@weft/domain/DMap"
import type { DPriorityQueue } from "@weft/domain/DPriorityQueue"
import type { DQueue, Undelivered } from "@weft/domain/DQueue"
import type { DRef } from "@weft/domain/DRef"
import type { DSet } from "@weft/domain/DSet"
import type { DStruct } from "@weft/domain/DStruct"
import type { DTopic, From, Message } from "@weft/domain/DTopic"
import type { StoredCron } from "@weft/domain/internal"
import type { Range } from "@weft/domain/KeyRange"
import type { StoreError } from "@weft/domain/StoreError"
import type { LocalTupleSpace, Notice } from "@weft/tuplespace/TupleSpace"
import type { CallId } from "../protocol/callId.ts"
import type { RemoteTopic } from "./topic.ts"
import type { RemoteTupleSpace } from "./tuples.ts"
import type { Remote } from "../client/Remote.ts"
import type { Wire } from "../protocol/Wire.ts"

/** A call with one result. */
interface Call<out P, out A> {
  readonly payload: P
  readonly success: A
}

/** A call with a stream of results. */
interface StreamCall<out P, out A> {
  readonly payload: P
  readonly element: A
}

interface WithTimeToLive {
  readonly timeToLiveMillis?: number
}

interface OfferFields extends WithTimeToLive {
  readonly delayMillis?: number
  /** Only for priority queues. */
  readonly priority?: number
}

/** Requeues what an earlier call of this client took, if its caller was interrupted before the result arrived. */
interface TakingCalls {
  readonly requeue: Call<CallId, void>
}

/** The range must have a `limit`. */
interface PagePayload<K> {
  readonly range?: Range<K>
  readonly cursor?: string | undefined
}

interface MapCalls<K, V> extends TakingCalls {
  readonly get: Call<{ readonly key: K }, Option.Option<V>>
  readonly getMany: Call<{ readonly keys: ReadonlyArray<K> }, ReadonlyArray<Option.Option<V>>>
  readonly has: Call<{ readonly key: K }, boolean>
  readonly getVersioned: Call<{ readonly key: K }, Option.Option<Versioned<V>>>
  readonly set: Call<{ readonly key: K; readonly value: V } & WithTimeToLive, void>
  readonly getAndSet: Call<{ readonly key: K; readonly value: V } & WithTimeToLive, Option.Option<V>>
  readonly setMany: Call<{ readonly entries: ReadonlyArray<readonly [K, V]> } & WithTimeToLive, void>
  readonly getOrSet: Call<{ readonly key: K; readonly value: V } & WithTimeToLive, V>
  readonly compareAndSet: Call<
    { readonly key: K; readonly expected: Version | "empty"; readonly value: V } & WithTimeToLive,
    boolean
  >
  /** Replaces the value if it is at `version`. Keeps its expiry time, unless there is a time to live. */
  readonly replace: Call<{ readonly key: K; readonly version: Version; readonly value: V } & WithTimeToLive, boolean>
  /** Removes the value if it is at `version`. */
  readonly compareAndRemove: Call<{ readonly key: K; readonly version: Version }, boolean>
  readonly remove: Call<{ readonly key: K }, Option.Option<V>>
  readonly removeMany: Call<{ readonly keys: ReadonlyArray<K> }, number>
  readonly entries: Call<{ readonly range?: Range<K> }, ReadonlyArray<readonly [K, V]>>
  readonly first: Call<{ readonly range?: Range<K> }, Option.Option<readonly [K, V]>>
  readonly takeFirst: Call<{ readonly range?: Range<K> }, Option.Option<readonly [K, V]>>
  readonly results: Call<{ readonly range?: Range<K> }, ReadonlyArray<readonly [K, Result.Result<V, StoreError>]>>
  readonly page: Call<PagePayload<K>, Page<readonly [K, V]>>
  readonly keys: Call<{ readonly range?: Range<K> }, ReadonlyArray<K>>
  readonly size: Call<{}, number>
  readonly clear: Call<{}, void>
  readonly evictExpired: Call<{ readonly limit?: number }, number>
  readonly changes: StreamCall<ChangesOptions, Change<K, V>>
  readonly stream: StreamCall<{ readonly range?: Range<K> }, readonly [K, V]>
  readonly follow: StreamCall<{}, Followed<K, V>>
}

/** Each index of a map has calls of its own. */
type IndexCalls<H> = H extends { readonly by: infer B }
  ? {
      readonly [N in keyof B & string as `by.${N}`]: B[N] extends MapIndex<infer I, infer K, infer V, any>
        ? Call<{ readonly range?: Range<I> }, ReadonlyArray<readonly [K, V]>>
        : never
    } & {
      readonly [N in keyof B & string as `resultsBy.${N}`]: B[N] extends MapIndex<infer I, infer K, infer V, any>
        ? Call<{ readonly range?: Range<I> }, ReadonlyArray<readonly [K, Result.Result<V, StoreError>]>>
        : never
    } & {
      readonly [N in keyof B & string as `pageBy.${N}`]: B[N] extends MapIndex<infer I, infer K, infer V, any>
        ? Call<PagePayload<I>, Page<readonly [K, V]>>
        : never
    }
  : {}

type RemoteIndexes<H> = H extends { readonly by: infer B }
  ? {
      readonly by: {
        readonly [N in keyof B]: B[N] extends MapIndex<infer I, infer K, infer V, any>
          ? MapIndex<I, K, V, Remote>
          : never
      }
    }
  : unknown

interface SetCalls<A> extends TakingCalls {
  readonly has: Call<{ readonly value: A }, boolean>
  readonly add: Call<{ readonly value: A } & WithTimeToLive, boolean>
  readonly addMany: Call<{ readonly values: ReadonlyArray<A> } & WithTimeToLive, number>
  readonly remove: Call<{ readonly value: A }, boolean>
  readonly removeMany: Call<{ readonly values: ReadonlyArray<A> }, number>
  readonly values: Call<{ readonly range?: Range<A> }, ReadonlyArray<A>>
  readonly first: Call<{ readonly range?: Range<A> }, Option.Option<A>>
  readonly takeFirst: Call<{ readonly range?: Range<A> }, Option.Option<A>>
  readonly size: Call<{}, number>
  readonly clear: Call<{}, void>
  readonly evictExpired: Call<{ readonly limit?: number }, number>
  readonly changes: StreamCall<ChangesOptions, Change<A, void>>
  readonly follow: StreamCall<{}, Followed<A, void>>
}

interface ListCalls<A> {
  readonly get: Call<{ readonly index: number }, Option.Option<A>>
  readonly set: Call<{ readonly index: number; readonly value: A }, Option.Option<A>>
  readonly appendAll: Call<{ readonly values: ReadonlyArray<A> }, void>
  readonly prependAll: Call<{ readonly values: ReadonlyArray<A> }, void>
  readonly insert: Call<{ readonly index: number; readonly value: A }, boolean>
  readonly remove: Call<{ readonly index: number }, Option.Option<A>>
  readonly values: Call<Slice, ReadonlyArray<A>>
  readonly size: Call<{}, number>
  readonly clear: Call<{}, void>
  readonly changes: StreamCall<ChangesOptions, Change<number, A>>
}

interface BytesCalls {
  readonly size: Call<{}, number>
  readonly read: Call<Part, Uint8Array>
  readonly write: Call<{ readonly offset: number; readonly bytes: Uint8Array }, void>
  readonly append: Call<{ readonly bytes: Uint8Array }, void>
  readonly resize: Call<{ readonly size: number }, void>
  readonly changes: StreamCall<ChangesOptions, Change<number, Uint8Array>>
}

/** The value of a part, encoded by its Schema. Without a `value` the part is absent. */
interface PartJson {
  readonly value?: Schema.Json
}

interface WithPath {
  readonly path: ReadonlyArray<string>
}

interface DocCalls {
  readonly get: Call<WithPath, PartJson>
  readonly set: Call<WithPath & PartJson, void>
  /** Replaces a part that is still as `get` returned it. */
  readonly replace: Call<WithPath & PartJson & { readonly before: PartJson }, boolean>
  readonly changes: StreamCall<WithPath & ChangesOptions, Change<ReadonlyArray<string>, PartJson>>
}

interface TopicCalls<A> {
  readonly publishAll: Call<{ readonly values: ReadonlyArray<A> }, void>
  readonly messages: StreamCall<{ readonly from?: From }, Message<A>>
  readonly subscribe: Call<{ readonly name: string; readonly from?: From }, void>
  /** Waits for the next message of a subscription. `done` moves on. */
  readonly next: Call<{ readonly name: string }, Message<A>>
  readonly done: Call<{ readonly name: string; readonly position: Stamp }, void>
  readonly seek: Call<{ readonly name: string; readonly to: From }, void>
  readonly unsubscribe: Call<{ readonly name: string }, void>
  readonly subscriptions: Call<{}, ReadonlyArray<string>>
  readonly values: Call<{ readonly limit?: number }, ReadonlyArray<A>>
  readonly trim: Call<{ readonly to: Exclude<From, "start"> }, void>
}

interface JobsCalls<A, B> {
  readonly add: Call<
    {
      readonly value: A
      readonly id?: string
      readonly priority?: number
      readonly delayMillis?: number
      readonly atMillis?: number
      readonly uniqueForMillis?: number
    },
    string
  >
  readonly repeat: Call<
    { readonly id: string; readonly cron: StoredCron; readonly value: A; readonly priority?: number },
    void
  >
  readonly get: Call<{ readonly id: string }, Option.Option<Job<A, B>>>
  readonly list: Call<
    { readonly state: State; readonly after?: Job<A, B>; readonly limit?: number },
    ReadonlyArray<Job<A, B>>
  >
  readonly counts: Call<{}, Readonly<Record<State, number>>>
  readonly remove: Call<{ readonly id: string }, boolean>
  readonly retry: Call<{ readonly id: string }, boolean>
}

interface RefCalls<A> {
  readonly get: Call<{}, A>
  readonly getVersioned: Call<{}, { readonly value: A; readonly version: Version }>
  readonly set: Call<{ readonly value: A } & WithTimeToLive, void>
  readonly getAndSet: Call<{ readonly value: A } & WithTimeToLive, A>
  readonly compareAndSet: Call<{ readonly expected: Version | "empty"; readonly value: A } & WithTimeToLive, boolean>
  /** Replaces the value that `getVersioned` returned with `version`, including the initial value. */
  readonly replace: Call<{ readonly version: Version; readonly value: A }, boolean>
  readonly reset: Call<{}, void>
  readonly changes: StreamCall<ChangesOptions, Change<void, A>>
}

interface CounterCalls {
  readonly get: Call<{}, number>
  readonly add: Call<{ readonly delta: number }, void>
  readonly addAndGet: Call<{ readonly delta: number }, number>
  readonly set: Call<{ readonly value: number }, void>
  readonly reset: Call<{}, void>
  readonly changes: StreamCall<ChangesOptions, Change<void, number>>
}

interface StructCalls<A extends object> {
  readonly get: Call<{}, A>
  readonly patch: Call<{ readonly fields: Partial<A> }, void>
  /** Sets `fields` if the fields of `expected` have these values. */
  readonly patchIf: Call<{ readonly expected: Partial<A>; readonly fields: Partial<A> }, boolean>
  readonly reset: Call<{}, void>
  readonly changes: StreamCall<ChangesOptions, Change<keyof A & string, A[keyof A]>>
}

/**
 * An operation that may wait has two calls. One does it, or returns `None` if it would have to wait. The other ends in
 * `Ready`, and waits until the first would succeed. So a caller that is interrupted while it waits has taken nothing.
 */
interface QueueCalls<A> extends TakingCalls {
  readonly offer: Call<{ readonly value: A } & OfferFields, Option.Option<boolean>>
  readonly offerReady: Call<{}, void>
  readonly offerIfRoom: Call<{ readonly value: A } & OfferFields, boolean>
  readonly offerAll: Call<{ readonly values: ReadonlyArray<A> } & OfferFields, Option.Option<ReadonlyArray<A>>>
  readonly offerAllReady: Call<{ readonly values: ReadonlyArray<A> }, void>
  readonly takeBetween: Call<{ readonly min: number; readonly max: number }, Option.Option<ReadonlyArray<A>>>
  readonly takeBetweenReady: Call<{ readonly min: number; readonly max: number }, void>
  readonly pollUpTo: Call<{ readonly max: number }, ReadonlyArray<A>>
  readonly peek: Call<{}, Option.Option<A>>
  readonly values: Call<{ readonly limit?: number }, ReadonlyArray<A>>
  readonly size: Call<{}, number>
  readonly isEmpty: Call<{}, boolean>
  readonly isFull: Call<{}, boolean>
  readonly clear: Call<{}, void>
  readonly delayed: Call<{ readonly limit?: number }, ReadonlyArray<Undelivered<A>>>
  readonly deadLetters: Call<{ readonly after?: Stamp; readonly limit?: number }, ReadonlyArray<Undelivered<A>>>
  readonly reviveDeadLetters: Call<{ readonly which?: number | ReadonlyArray<Stamp> }, number>
  readonly clearDeadLetters: Call<{ readonly which?: number | ReadonlyArray<Stamp> }, number>
  readonly changes: StreamCall<ChangesOptions, Change<Stamp, A>>
}

/** A template says which tuples match. It is sent as JSON. */
interface TupleCalls<T> extends TakingCalls {
  readonly out: Call<{ readonly tuple: T } & WithTimeToLive, void>
  readonly take: Call<WithTemplate, T>
  readonly takeUpTo: Call<WithTemplate & { readonly max: number }, ReadonlyArray<T>>
  readonly read: Call<WithTemplate, T>
  readonly readIfPresent: Call<WithTemplate, Option.Option<T>>
  readonly readAll: Call<WithTemplate, ReadonlyArray<T>>
  readonly count: Call<WithTemplate, number>
  readonly notify: StreamCall<WithTemplate, Notice<T>>
}

interface WithTemplate {
  readonly template: string
}

/** The calls of one collection. */
type CallsOf<H> =
  H extends DMap<infer K, infer V, any>
    ? MapCalls<K, V> & IndexCalls<H>
    : H extends DQueue<infer A, any>
      ? QueueCalls<A>
      : H extends DSet<infer A, any>
        ? SetCalls<A>
        : H extends DRef<infer A, any>
          ? RefCalls<A>
          : H extends DCounter<any>
            ? CounterCalls
            : H extends DStruct<infer A, any>
              ? StructCalls<A>
              : H extends DList<infer A, any>
                ? ListCalls<A>
                : H extends DJobs<infer A, infer B, any>
                  ? JobsCalls<A, B>
                  : H extends DTopic<infer A, any>
                    ? TopicCalls<A>
                    : H extends DBytes<any>
                      ? BytesCalls
                      : H extends DDoc<any, any>
                        ? DocCalls
                        : H extends LocalTupleSpace<infer T, any>
                          ? TupleCalls<T>
                          : never

type RpcOf<Tag extends string, C> =
  C extends Call<infer P, infer A>
    ? Rpc.Rpc<Tag, Wire<P>, Wire<A>, typeof StoreError>
    : C extends StreamCall<infer P, infer A>
      ? Rpc.Rpc<Tag, Wire<P>, RpcSchema.Stream<Wire<A>, typeof StoreError>, typeof Schema.Never>
      : never

type RpcsOfHandle<N extends string, Calls> = {
  [O in keyof Calls & string]: RpcOf<`${N}.${O}`, Calls[O]>
}[keyof Calls & string]

/** The RPCs of a record of collections: `"users.get"`, `"inbox.offer"` and so on. All fail with `StoreError`. */
export type Rpcs<C> = { [N in keyof C & string]: RpcsOfHandle<N, CallsOf<C[N]>> }[keyof C & string]

type RemoteOf<H> =
  H extends DMap<infer K, infer V, any>
    ? DMap<K, V, Remote> & RemoteIndexes<H>
    : H extends DQueue<infer A, any>
      ? HasPriorities<H> extends true
        ? Omit<DPriorityQueue<A, Remote>, AcknowledgedTakes>
        : Omit<DQueue<A, Remote>, AcknowledgedTakes>
      : H extends DSet<infer A, any>
        ? DSet<A, Remote>
        : H extends DRef<infer A, any>
          ? DRef<A, Remote>
          : H extends DCounter<any>
            ? DCounter<Remote>
            : H extends DStruct<infer A, any>
              ? DStruct<A, Remote>
              : H extends DList<infer A, any>
                ? DList<A, Remote>
                : H extends DJobs<infer A, infer B, any>
                  ? Omit<DJobs<A, B, Remote>, "process" | "worker">
                  : H extends DTopic<infer A, any>
                    ? RemoteTopic<A>
                    : H extends DBytes<any>
                      ? DBytes<Remote>
                      : H extends DDoc<infer A, any>
                        ? DDoc<A, Remote>
                        : H extends LocalTupleSpace<infer T, infer Ps>
                          ? RemoteTupleSpace<T, Ps>
                          : never

/** The compiler takes the two kinds of queues for the same, because a priority is optional. */
type HasPriorities<H> = H extends { readonly offerAll: (values: any, options?: infer O) => unknown }
  ? "priority" extends keyof NonNullable<O>
    ? true
    : false
  : false

type AcknowledgedTakes = "process" | "takeAcknowledged"

/**
 * The same handles, for clients. Acknowledged takes and workers need a session in the process that has the store, so
 * remote queues don't have them. Takes of a subscription join transactions, so remote topics have only `process`.
 */
export type Client<C> = { readonly [N in keyof C]: RemoteOf<C[N]> }

type ServicesOfHandle<H> = H extends
  | DMap<any, any, infer R>
  | DQueue<any, infer R>
  | DList<any, infer R>
  | DSet<any, infer R>
  | DRef<any, infer R>
  | DStruct<any, infer R>
  | DCounter<infer R>
  | DJobs<any, any, infer R>
  | DTopic<any, infer R>
  | DBytes<infer R>
  | DDoc<any, infer R>
  ? R
  : never

/** The stores that the handlers need. */
export type Services<C> = { [N in keyof C]: ServicesOfHandle<C[N]> }[keyof C]

type StoreId = { readonly key: `@weft/Store/${string}` }

/**
 * Rejects what is not a collection, and collections whose values need services to be encoded. The type is the message.
 */
export type Check<C> = {
  readonly [N in keyof C]: [CallsOf<C[N]>] extends [never]
    ? "This has no calls over RPC. Give the handles of collections"
    : [Exclude<ServicesOfHandle<C[N]>, StoreId>] extends [never]
      ? C[N]
      : "The values of this collection need services to be encoded: they cannot go over RPC"
}
