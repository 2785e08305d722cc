/** What the clients were told, and what the store has really done. `check.ts` compares the two. */
import type { Host } from "./Host.ts"
import type { Entry } from "./bank.ts"

/** A value that the store has committed. */
export interface Write extends Entry {
  readonly version: number
  /** The operation that wrote the value before. */
  readonly after: string
  /** Only in the map. */
  readonly key?: unknown
}

export type Cell = "note" | "guarded" | "account" | "cells"

export interface Call {
  /** The same for all calls with one idempotency key. */
  readonly op: string
  /** Its client, and the collection or function that it calls. The calls of a pipeline must take effect in order. */
  readonly pipeline: string
  /** Rises with the start of each call. */
  readonly number: number
  /**
   * The number of the last call that began while the fiber of this call had yielded. That call may come first, because
   * no code can tell a yield within the first steps of a call from one just before them.
   */
  lastNumber: number
  /** `ok`, `Overdrawn`, `NotUnique`, `interrupted`, or the reason of a `StoreError`. `undefined` until the call has ended. */
  outcome?: string
  result?: unknown
  /** The version of the store when the call ended. */
  endVersion?: number
  /** Set if it is the interrupted call of a function, and must not take effect after its end. */
  isWithdrawn?: boolean
  /** Set if its user had so many calls in flight that the server may have been busy. */
  isCrowded?: boolean
  /** Set if it may wait for data, so that later calls may overtake it. */
  mayWait?: boolean
  /** The lock under which it ran. */
  readonly hold?: Hold | undefined
}

/** A period during which a client holds the lock or an item of the queue. */
export interface Hold {
  readonly host: Host
  /** `lock`, or the item. */
  readonly of: string
  /** The fencing token, or the number of the delivery. */
  readonly rank: number
  /** The version of the store when the holder began. */
  readonly version: number
  outcome?: "succeeded" | "failed"
}

/** What a client has received from a stream of changes. */
export interface Following {
  readonly client: string
  readonly cell: Cell
  readonly seen: Array<Write | { readonly from: number; readonly to: number }>
}

export class Ledger {
  readonly writes: Record<Cell, Array<Write>> = { note: [], guarded: [], account: [], cells: [] }
  /** The values that were removed from the map, each with the version of its removal. */
  readonly removed: Array<Pick<Write, "op" | "version">> = []
  readonly calls: Array<Call> = []
  readonly holds: Array<Hold> = []
  readonly streams: Array<Following> = []
  /** The operations that each live query has shown. */
  readonly queries: Array<{
    readonly client: string
    readonly of: "account" | "cells"
    readonly shown: Array<string>
  }> = []
  /** Operations that the network has duplicated without their client's knowledge. */
  readonly doubled = new Set<string>()
  /** How often a client has warned that an interrupted take may have taken something. */
  unconfirmedRequeues = 0
  /** The items that are in the queue at the end. */
  left: ReadonlyArray<string> = []
}
