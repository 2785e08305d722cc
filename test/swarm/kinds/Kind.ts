/**
 * The types of the tables in this folder, which define the swarm's reference model. Each kind of collection has a row
 * for each operation. A row says how to draw the arguments, how to call Weft, and what the model does. The model's data
 * is plain JSON, and uses no code of Weft.
 */
import type { Effect, Stream } from "effect"
import type { Changes } from "@weft/domain"
import type { Argument, Lifetime } from "./arguments.ts"
import type { Key, Schemas, Value } from "./schemas.ts"

export type Work<A = unknown> = Effect.Effect<A, unknown, any>

/** The model knows only between which times an entry expires, because a call takes time. */
export interface Expiry {
  /** The same for all entries that one operation has written. */
  readonly id: string
  readonly earliestMillis: number
  readonly latestMillis: number
  /** Its TTL, and the ticks between which it was written. */
  readonly origin: readonly [millis: number, start: number, end: number]
}

/** What the model of an operation works with. */
export interface Model<Data> {
  /** The contents of the collection. Only a `write` row may change them. */
  data: Data
  /** What Weft has returned, or `undefined` if that is unknown. Only for an operation with several right results. */
  readonly observed: unknown
  readonly circumstances: Circumstances
  /** How many items have gone to takes whose results are unknown, at most. */
  readonly unknownTakes: number
  /** Returns a number below `count`. The checker tries each. */
  readonly choose: (count: number) => number
  /** Whether the present transaction has written this value. */
  readonly isOwn: (value: string) => boolean
  /** Without a TTL, it uses the kind's default TTL. */
  readonly expiryAfter: (timeToLive: Lifetime["timeToLive"]) => Expiry | undefined
  /**
   * Ask only about entries that the result depends on: once a writer has found an entry expired, it must stay so. If the
   * key has the entry's value and the result is an array, ask only about entries that it lists if they are alive.
   */
  readonly isAlive: (key: unknown, expiry: Expiry | undefined) => boolean
}

/** What a plan permits that would otherwise be wrong. */
export interface Circumstances {
  /**
   * An interruption or a fault may requeue an item, after later ones have been taken.
   * Only a queue in which each taker blocks all others could keep the order then.
   */
  readonly mayRequeue: boolean
  /** A migration or a requeue may give an unchanged value a new version. A store sees only that the cell was written. */
  readonly mayRewrite: boolean
  /** The store may begin a new epoch, which tells readers that they may have missed something. It can't know more. */
  readonly mayRaiseEpoch: boolean
  /** The cleanup may not have removed all expired items by the end of the run. An idle store has no timer for it. */
  readonly mayKeepExpired: boolean
}

/** The model's result for an operation that has to wait. */
export const waits = "(waits)"

/** The model's result for an operation that fails with this tag, and changes nothing. */
export const fails = (tag: string) => `(fails with ${tag})`

export const isFailure = (result: unknown): boolean => typeof result === "string" && result.startsWith("(fails ")

export interface Traits {
  readonly mayWait?: boolean
  /** The operation retries after each error of the store, and so may take as long as the faults last. */
  readonly retriesInOutages?: boolean
  /** The operation hides an item for a while, so that later ones may be taken first. */
  readonly requeues?: boolean
  /** Where the operation can run. The setup comes before the processes start, and the audit at the end. */
  readonly runsOnly?: "alone" | "inTransaction" | "inSetup" | "inAudit"
  /** A release without the indexes leaves the operation out. */
  readonly needsIndex?: boolean
  /** A typed client needs several calls for the operation, and so runs it in a server function. */
  readonly needsStore?: boolean
  /** The operation may have to wait until the lock of a dead process is free. */
  readonly needsLock?: boolean
  /** The model identifies versions by their values, so a plan with `null` values leaves the operation out. */
  readonly needsUniqueValues?: boolean
  /** Set for a consumer: the most items that it takes, and whether an interruption is sure to requeue them. */
  readonly takes?: { readonly max: number; readonly isUndone: boolean }
}

export interface Row<Handle = any, Data = any> extends Traits {
  readonly isWrite: boolean
  readonly args: ReadonlyArray<Argument<any, any>>
  readonly call: (handle: Handle, ...args: any) => Work
  readonly model: (model: Model<Data>, ...args: any) => unknown
}

type Drawn<Args> = { [I in keyof Args]: Args[I] extends Argument<infer A, any> ? A : never }
type Passed<Args> = { [I in keyof Args]: Args[I] extends Argument<any, infer A> ? A : never }

/** Returns the functions that make the rows of one kind. */
export const rowsFor = <Handle, Data>() => {
  const row =
    (isWrite: boolean) =>
    <const Args extends Array<Argument<any, any>>>(
      args: Args,
      call: (handle: Handle, ...args: Passed<Args>) => Work,
      model: (model: Model<Data>, ...args: Drawn<Args>) => unknown,
      traits?: Traits
    ): Row<Handle, Data> => ({ isWrite, args, call, model, ...traits })
  return { read: row(false), write: row(true) }
}

/** What a release of the application declares its collections with. */
export interface Declaration extends Schemas {
  readonly name: string
  readonly hasIndexes: boolean
  /** Registers a collection for servers and migrations. In a typed client, it returns the remote handle. */
  readonly use: <C extends object>(collection: C, name?: string) => C
}

export type Followed = Changes.Followed<Key, Value> | Changes.Difference<Key, Value>

/** The last value of each key in a stream of changes, in the model's form and in the order of their first changes. */
export type Copy = Array<[key: any, value: any]>

export const inKeyOrder = (copy: Copy): Copy => copy.toSorted(([a], [b]) => a - b)

export interface Kind<Handle = any, Data = any> {
  readonly declare: (declaration: Declaration) => Handle
  readonly empty: Data
  /** The TTL that the collection is declared with, in milliseconds. */
  readonly timeToLive?: number | undefined
  /** Set if a writer deletes no expired entry, so a later call may still find it alive (GUARANTEES-TRANSACTIONS.md). */
  readonly writersKeepExpired?: boolean
  /** By the name in `test/ownWrites`, such as `DMap.get`. Words after a space tell variants apart. */
  readonly rows: Readonly<Record<string, Row<Handle, Data>>> & { readonly contents: Row<Handle, Data> }
  /** The rows that every program has. Without them, the collection would stay empty, or a queue would only grow. */
  readonly staples: ReadonlyArray<string>
  /** Set if the model cannot follow a `drop`: the kind has several collections, or calls with several commits. */
  readonly isPermanent?: boolean
  /** Set if Weft refuses a Schema that waits. The kind then gets a class instead. */
  readonly needsSynchronousSchema?: boolean
  /** Streams that keep a copy current, by the row whose result the copy must equal. */
  readonly followers?: Readonly<Record<string, (handle: Handle, ...args: any) => Stream.Stream<Followed, unknown, any>>>
  readonly changes?: (
    handle: Handle,
    options: Changes.Options
  ) => Stream.Stream<Changes.Change<unknown, unknown>, unknown, any>
  /** Returns the result of `contents` after all changes since the store was empty. */
  readonly contentsOf?: (copy: Copy) => unknown
}

export const kind = <Handle, Data>(definition: Kind<Handle, Data>): Kind => definition
