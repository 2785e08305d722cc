/**
 * Declares what a server offers by names and Schemas alone, for a module that a browser and its server share. Real
 * collections would bring the whole engine into the browser's bundle, and the bodies of your queries and functions. A
 * declaration imports only the client code for its collection type.
 *
 * ```ts
 * // shared
 * export const api = { users: Api.map("users", { key: Schema.String, value: User }) }
 * // server
 * const collections = Api.implement(api, { users: DMap.make("users", api.users.options) })
 * // browser
 * Api.remote(api).users.get("ada").pipe(Effect.provide(BrowserClient.layer(api, "wss://shop.example")))
 * ```
 */
import type * as Schema from "effect/Schema"
import type * as Types from "effect/Types"
import type * as Workflow from "effect/workflow/Workflow"
import type * as Coordination from "@weft/domain/Coordination"
import type { DBytes } from "@weft/domain/DBytes"
import type { ByKey, DCounter } from "@weft/domain/DCounter"
import type { DDoc } from "@weft/domain/DDoc"
import type { DJobs } from "@weft/domain/DJobs"
import type { DList } from "@weft/domain/DList"
import type { DMap, MapTotal } from "@weft/domain/DMap"
import {
  byFields,
  checkIndexOptions,
  checkOptions,
  countersOptionNames,
  docOptionNames,
  indexedOptionNames,
  type IndexKey,
  type IndexOf,
  jobsOptionNames,
  listOptionNames,
  locationOptionNames,
  priorityQueueOptionNames,
  queueOptionNames,
  refOptionNames,
  requestOptionNames,
  setOptionNames,
  topicOptionNames,
  treeOptionNames
} from "@weft/domain/internal/client"
import type { DPriorityQueue } from "@weft/domain/DPriorityQueue"
import type { DQueue } from "@weft/domain/DQueue"
import type { DRef } from "@weft/domain/DRef"
import type { DSet } from "@weft/domain/DSet"
import type { DTopic } from "@weft/domain/DTopic"
import type { StoreKey } from "@weft/domain/unstable"
import type { Retry, SchemaHint, Tool, TupleHint } from "@weft/domain/internal/client"
import type * as Lock from "@weft/domain/Lock"
import type * as Tx from "@weft/domain/Tx"
import type { TupleSpace } from "@weft/tuplespace/TupleSpace"
import { storedSpaceOptionNames } from "@weft/tuplespace/internal/client"
import { implemented } from "./client/apiIdentity.ts"
import { bytesKind } from "./collections/data/bytes.ts"
import { functionOptionNames, queryOptionNames } from "./collections/functions/optionNames.ts"
import { handlesOf } from "./collections/stubs.ts"
import { counterKind } from "./collections/data/counter.ts"
import { countersKind } from "./collections/data/counters.ts"
import { docKind } from "./collections/data/doc.ts"
import { jobsKind } from "./collections/jobs/jobs.ts"
import type { CollectionKind, CollectionSchemas, Declaration, Declarations, Member } from "./collections/Kind.ts"
import { type Check, type Client, memberOf } from "./collections/kinds.ts"
import { listKind } from "./collections/data/list.ts"
import { mapKind } from "./collections/data/map.ts"
import { planOfDeclarations } from "./collections/plan.ts"
import { queryMember, type ServerQuery } from "./collections/functions/query.ts"
import { queueKind } from "./collections/queues/queue.ts"
import { refKind } from "./collections/data/ref.ts"
import { functionMember, type ServerFunction } from "./collections/functions/serverFunction.ts"
import { type ServerWorkflowOf, type Signals, workflowMember } from "./collections/functions/workflow.ts"
import { setKind } from "./collections/data/set.ts"
import { topicKind } from "./collections/queues/topic.ts"
import { storedTuplesMember } from "./collections/tuples/stored.ts"
import { coordinationMember } from "./collections/locks/coordination.ts"
import { treeMember } from "./collections/locks/tree.ts"
import { type PayloadInput, type PayloadOption, schemasOf } from "./protocol/calls/payloads.ts"

export type { Declaration, Declarations } from "./collections/Kind.ts"

type Served<A extends Declarations> = { readonly [N in keyof A]: NonNullable<A[N]["~handle"]> }

/**
 * Returns `collections` unchanged. It compiles only if the server's collections have everything that `api` declares,
 * with the same types. Afterwards, a client layer built from `api` works with remote handles built from `collections`,
 * and vice versa.
 */
export const implement = <A extends Declarations, C>(
  api: A,
  // The check is in this type and not in a constraint of `C`. The compiler would otherwise infer the stores of the
  // collections from that constraint.
  collections: C & NoInfer<[C] extends [Served<A>] ? unknown : Served<A>>
): C => {
  for (const [tag, handle] of Object.entries(collections as Readonly<Record<string, object>>)) {
    if (tag in api) implemented.set(handle, [...(implemented.get(handle) ?? []), api[tag]!])
  }
  return collections
}

/** Creates a client's handles. Every operation is a call over `Remote`, which `BrowserClient.layer` provides. Pure. */
export const remote = <const A extends Declarations>(api: A): Client<A> =>
  // The cast is right, because each kind of collection makes the handle that its type in `Client` describes.
  handlesOf(planOfDeclarations(api)) as Client<A>

/**
 * Creates declarations for an object of real collections. That works for every kind, but a browser bundle that imports
 * real collections contains the whole engine.
 */
export const of = <const C extends Readonly<Record<string, unknown>>>(
  collections: C & Check<C>
): { readonly [N in keyof C]: Declaration<C[N], undefined> } =>
  // The cast is right, because the result has the same keys as `collections`.
  Object.fromEntries(
    Object.entries(collections).map(([tag, handle]) => [
      tag,
      { ...declaration(memberOf(tag, handle), undefined), "~handle": handle }
    ])
  ) as { readonly [N in keyof C]: Declaration<C[N], undefined> }

/** Options common to all declarations. */
export interface InStore {
  /** The name of the server's store, as given to `Store.named`. Default: that of `Store`. */
  readonly storeName?: string | undefined
}

/** Options for declaring a collection of values. The types must be those of the server's collection. */
export interface OfValues extends InStore {
  /** Schema of one value, item or message. */
  readonly value: Schema.Constraint & SchemaHint
}

type KeysOfIndex = { readonly key: Schema.Constraint & TupleHint } | { readonly fields: ReadonlyArray<string> }

/** Options for `Api.map`. */
export interface OfMap extends OfValues {
  /** Schema of the keys, as in `DMap.make`. */
  readonly key: Schema.Constraint & TupleHint
  /** The indexes that the client reads through `by`, under their names on the server. */
  readonly indexes?:
    | Readonly<Record<string, KeysOfIndex & { readonly unique?: boolean | "perPartition" | undefined }>>
    | undefined
  /** The totals (maintained aggregates) that the client reads, under their names on the server. */
  readonly totals?: Readonly<Record<string, KeysOfIndex>> | undefined
}

/** Options for `Api.query` and `Api.fn`. */
export interface OfCalls extends InStore {
  /** The input: its fields, a `Schema.Struct` or a `Schema.Class`. Default: none. */
  readonly payload?: PayloadOption | undefined
  /** Schema of the result. Default: `Void`. */
  readonly success?: (Schema.Constraint & SchemaHint) | undefined
  /** Schema of the errors other than `StoreError`. Default: none. */
  readonly error?: (Schema.Constraint & SchemaHint) | undefined
}

/** The type that the Schema in a field of the options decodes to. */
type TypeAt<O, Field extends string, Default = never> =
  O extends Readonly<Record<Field, Schema.Constraint>> ? O[Field]["Type"] : Default

type Input<O> = PayloadInput<O extends { readonly payload: infer P extends PayloadOption } ? P : Schema.Void>

type Value<O> = TypeAt<O, "value">

type KeyAt<I, O> = IndexKey<I[keyof I & ("fields" | "key")], Value<O>>

type Indexes<O> = O extends { readonly indexes: infer I }
  ? {
      readonly by: {
        readonly [N in keyof I]: IndexOf<
          I[N] extends { readonly unique: infer U } ? U : false,
          KeyAt<I[N], O>,
          TypeAt<O, "key">,
          Value<O>,
          any
        >
      }
    }
  : unknown

type Totals<O> = O extends { readonly totals: infer T }
  ? { readonly totals: { readonly [N in keyof T]: MapTotal<KeyAt<T[N], O>, any> } }
  : unknown

/**
 * Rejects options that are not in `names`. These are all options of the real collection, because the server can create
 * that collection from the declaration's `options`.
 */
const checkOptionNames = (kind: string, options: object, names: object): void =>
  checkOptions<object, {}>(`Api.${kind}`, options, { ...names, storeName: true })

/**
 * Makes a declaration. A `Member` describes one entry of an API, with the table of operations from which a client makes
 * its handle.
 */
const declaration = <H, O>(member: Member, options: O): Declaration<H, O> => ({
  name: member.name,
  options,
  "~member": member
})

const storeOf = ({ storeName = "default" }: InStore): StoreKey<any> =>
  // This is only a stand-in for the store's service. A client uses nothing but its `key`, to name its sessions.
  // Importing the real service would bring the engine into the bundle.
  ({ key: `@weft/Store/${storeName}` }) as StoreKey<any>

const collection = <H, O extends InStore>(
  kind: CollectionKind<any>,
  name: string,
  options: O,
  schemas: CollectionSchemas
): Declaration<H, O> => declaration(kind.declare(name, storeOf(options), schemas), options)

/** Declares a `DMap`. For an index or a total, it needs only the `fields` or the `key`, and `unique`. */
export const map = <const O extends OfMap>(
  name: string,
  options: O
): Declaration<DMap<TypeAt<O, "key">, Value<O>, any> & Indexes<O> & Totals<O>, O> => {
  checkOptionNames("map", options, indexedOptionNames)
  checkIndexOptions(name, options)
  const withKey = ([indexName, definition]: [string, KeysOfIndex]) => {
    const label = `index or total ${JSON.stringify(indexName)} of map ${JSON.stringify(name)}`
    return [
      indexName,
      "fields" in definition
        ? { ...definition, key: byFields(options.value, definition.fields, label).key }
        : definition
    ] as const
  }
  const [indexes, totals] = [options.indexes, options.totals].map(
    (declared) => declared && Object.fromEntries(Object.entries(declared).map(withKey))
  )
  return collection(mapKind, name, options, { key: options.key, value: options.value, indexes, totals })
}

/** Declares a `DSet`. */
export const set = <const O extends OfValues>(name: string, options: O): Declaration<DSet<Value<O>, any>, O> => {
  checkOptionNames("set", options, setOptionNames)
  return collection(setKind, name, options, { key: options.value })
}

/** Declares a `DList`. */
export const list = <const O extends OfValues>(name: string, options: O): Declaration<DList<Value<O>, any>, O> => {
  checkOptionNames("list", options, listOptionNames)
  return collection(listKind, name, options, { value: options.value })
}

/** Declares a `DRef`. */
export const ref = <const O extends OfValues>(name: string, options: O): Declaration<DRef<Value<O>, any>, O> => {
  checkOptionNames("ref", options, refOptionNames)
  return collection(refKind, name, options, { value: options.value })
}

/** Declares a `DDoc`. */
export const doc = <const O extends OfValues>(name: string, options: O): Declaration<DDoc<Value<O>, any>, O> => {
  checkOptionNames("doc", options, docOptionNames)
  return collection(docKind, name, options, { value: options.value })
}

/** Declares a `DCounter`. */
export const counter = (name: string, options: InStore = {}): Declaration<DCounter<any>, InStore> => {
  checkOptionNames("counter", options, locationOptionNames)
  return collection(counterKind, name, options, {})
}

/** Declares the counters of `DCounter.byKey`. */
export const countersByKey = <const O extends InStore & { readonly key: Schema.Constraint & TupleHint }>(
  name: string,
  options: O
): Declaration<ByKey<TypeAt<O, "key">, any>, O> => {
  checkOptionNames("countersByKey", options, countersOptionNames)
  return collection(countersKind, name, options, { key: options.key })
}

/** Declares a `DBytes`. */
export const bytes = (name: string, options: InStore = {}): Declaration<DBytes<any>, InStore> => {
  checkOptionNames("bytes", options, locationOptionNames)
  return collection(bytesKind, name, options, {})
}

/** Declares a `DQueue`. */
export const queue = <const O extends OfValues>(name: string, options: O): Declaration<DQueue<Value<O>, any>, O> => {
  checkOptionNames("queue", options, queueOptionNames)
  return collection(queueKind, name, options, { value: options.value })
}

/** Declares a `DPriorityQueue`. */
export const priorityQueue = <const O extends OfValues>(
  name: string,
  options: O
): Declaration<DPriorityQueue<Value<O>, any>, O> => {
  checkOptionNames("priorityQueue", options, priorityQueueOptionNames)
  return collection(queueKind, name, options, { value: options.value })
}

/** Declares a `DTopic`. */
export const topic = <const O extends OfValues>(name: string, options: O): Declaration<DTopic<Value<O>, any>, O> => {
  checkOptionNames("topic", options, topicOptionNames)
  return collection(topicKind, name, options, { value: options.value })
}

/** Declares a `DJobs`. With `retry`, a client's worker decides on retries itself, by the original error. */
export const jobs = <
  const O extends OfValues & {
    readonly result?: (Schema.Constraint & SchemaHint) | undefined
    readonly error?: (Schema.Constraint & SchemaHint) | undefined
    readonly checkpoint?: (Schema.Constraint & SchemaHint) | undefined
    readonly retry?: Retry<any> | undefined
  }
>(
  name: string,
  options: O
): Declaration<
  DJobs<Value<O>, TypeAt<O, "result", unknown>, any, TypeAt<O, "error", unknown>, TypeAt<O, "checkpoint", unknown>>,
  O
> => {
  checkOptionNames("jobs", options, jobsOptionNames)
  const { checkpoint, error, result, retry, value } = options
  return collection(jobsKind, name, options, { value, result, error, checkpoint, retry })
}

/** Options for `Api.tupleSpace`. */
export interface OfTuples extends InStore {
  /** Schema of the tuples, as in `StoreTupleSpace.make`. */
  readonly tuple: Schema.Constraint & TupleHint
  /** The space's named predicates. A client uses only their names and types. */
  readonly predicates?: Predicates | undefined
}

type Predicates = Readonly<Record<string, (value: never) => boolean>>

type PredicatesOf<O> = O extends { readonly predicates: infer Ps extends Predicates } ? Ps : {}

/** Declares a `StoreTupleSpace`. */
export const tupleSpace = <const O extends OfTuples>(
  name: string,
  options: O
): Declaration<TupleSpace<Extract<TypeAt<O, "tuple">, ReadonlyArray<unknown>>, PredicatesOf<O>, any>, O> => {
  checkOptionNames("tupleSpace", options, storedSpaceOptionNames)
  return declaration(storedTuplesMember(name, { store: storeOf(options), tuple: options.tuple }), options)
}

/** Declares a lock tree (`Lock.make`). */
export const locks = <P = Lock.Path>(
  name: string,
  options: InStore & { readonly path?: Lock.PathSchema<P> | undefined } = {}
): Declaration<Lock.Tree<P, any>, typeof options> => {
  checkOptionNames("locks", options, treeOptionNames)
  return declaration(treeMember({ kind: "tree", name, path: options.path, store: storeOf(options) }), options)
}

/** Declares a coordination primitive, such as a mutex or a latch. `undefined` declares all primitives at once. */
const tool = <H, O extends InStore>(tool: Tool | undefined, options: O): Declaration<H, O> =>
  declaration(coordinationMember({ kind: "coordination", tool, store: storeOf(options) }), options)

/** Declares `Coordination.make()`, which lets a client create any primitive by name. */
export const coordination = (options: InStore = {}): Declaration<Coordination.Coordination<any>, InStore> => {
  checkOptionNames("coordination", options, { store: true, maxWaiters: true })
  return tool(undefined, options)
}

/** Declares a `Coordination.mutex`. */
export const mutex = (
  name: string,
  options: InStore & Lock.RequestOptions = {}
): Declaration<Lock.AnyLock<any>, typeof options> => {
  checkOptionNames("mutex", options, requestOptionNames)
  return tool({ kind: "mutex", name, request: options }, options)
}

/** Declares a `Coordination.readWriteLock`. */
export const readWriteLock = (
  name: string,
  options: InStore & Lock.RequestOptions = {}
): Declaration<Coordination.ReadWriteLock<any>, typeof options> => {
  checkOptionNames("readWriteLock", options, requestOptionNames)
  return tool({ kind: "readWriteLock", name, request: options }, options)
}

/** Declares a `Coordination.semaphore`. */
export const semaphore = (
  name: string,
  options: InStore & { readonly permits: number }
): Declaration<Coordination.Semaphore<any>, typeof options> => {
  checkOptionNames("semaphore", options, { permits: true })
  return tool({ kind: "semaphore", name, permits: options.permits }, options)
}

/** Declares a `Coordination.latch`. */
export const latch = (
  name: string,
  options: InStore & { readonly count: number }
): Declaration<Coordination.Latch<any>, typeof options> => {
  checkOptionNames("latch", options, { count: true })
  return tool({ kind: "latch", name, count: options.count }, options)
}

/** Declares a `Coordination.barrier`. */
export const barrier = (
  name: string,
  options: InStore & { readonly parties: number }
): Declaration<Coordination.Barrier<any>, typeof options> => {
  checkOptionNames("barrier", options, { parties: true })
  return tool({ kind: "barrier", name, parties: options.parties }, options)
}

/** Declares a `Coordination.election`. */
export const election = (name: string, options: InStore = {}): Declaration<Coordination.Election<any>, InStore> => {
  checkOptionNames("election", options, {})
  return tool({ kind: "election", name }, options)
}

/** Declares a `ServerQuery`. The server adds `run` to the options. */
export const query = <const O extends OfCalls>(
  name: string,
  options: O
): Declaration<ServerQuery<Input<O>, TypeAt<O, "success", void>, TypeAt<O, "error">, any>, O> => {
  checkOptionNames("query", options, queryOptionNames)
  return declaration(queryMember({ ...options, ...schemasOf(name, options), name, store: storeOf(options) }), options)
}

/** Declares a `ServerFunction`. The server adds `run` to the options. `retry` and `timeout` add their errors. */
export const fn = <const O extends OfCalls & Pick<Tx.Options, "retry" | "timeout"> = {}>(
  name: string,
  // The cast is right, because `O` is `{}` without options.
  options: O = {} as O
): Declaration<
  ServerFunction<Input<O>, TypeAt<O, "success", void>, TypeAt<O, "error"> | Tx.RetryError<O> | Tx.TimeoutError<O>, any>,
  Types.NoInfer<O>
> => {
  checkOptionNames("fn", options, functionOptionNames)
  return declaration(
    functionMember({ ...options, ...schemasOf(name, options), name, store: storeOf(options) }),
    options
  )
}

/** Declares a `ServerWorkflow`, with the `signals` that clients may send. The server may add `allows` to the options. */
export const workflow = <W extends Workflow.Any, const S extends Signals = {}>(
  definition: W,
  options: { readonly signals?: S | undefined } = {}
): Declaration<ServerWorkflowOf<W, Types.NoInfer<S>, any>, { readonly signals?: Types.NoInfer<S> | undefined }> => {
  checkOptions("Api.workflow", options, { signals: true })
  return declaration(workflowMember(definition, options.signals ?? {}, storeOf({})), options)
}
