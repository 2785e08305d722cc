/** Helpers for tests of the engine. `raw` has operations on raw cells, which bypass the collections. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { Value } from "../../src/core/values/Value.ts"
import { Store } from "../../src/stm/store/Store.ts"
import type { StoreKey } from "../../src/stm/engine/StoreKey.ts"
import type { TxView } from "../../src/stm/kernel/TxView.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"

const encoder = new TextEncoder()
const decoder = new TextDecoder()
export const text = (s: string): Value => new Value(encoder.encode(s))
export const number = (n: number): Value => text(String(n))
export const toNumber = (value: Value | undefined): number =>
  value === undefined ? 0 : Number(decoder.decode(value.bytes))

export interface Raw {
  readonly get: (key: string) => Effect.Effect<number, StoreError, Store>
  readonly set: (key: string, n: number) => Effect.Effect<void, StoreError, Store>
  readonly remove: (key: string) => Effect.Effect<void, StoreError, Store>
  readonly add: (key: string, n: number) => Effect.Effect<void, StoreError, Store>
  readonly keys: (
    start: string,
    end: string,
    limit?: number,
    reverse?: boolean
  ) => Effect.Effect<ReadonlyArray<string>, StoreError, Store>
  readonly run: <A>(f: (tx: TxView) => A) => Effect.Effect<A, StoreError, Store>
}

const make = (store: StoreKey<any>): Raw => {
  const run = <A>(f: (tx: TxView) => A): Effect.Effect<A, StoreError, Store> => Operation.make(store, "raw", f)
  return {
    run,
    get: (key) => run((tx) => toNumber(tx.get(key))),
    set: (key, n) => run((tx) => tx.set(key, number(n))),
    remove: (key) => run((tx) => tx.delete(key)),
    add: (key, n) => run((tx) => tx.add(key, n)),
    keys: (start, end, limit, reverse) => run((tx) => tx.range({ start, end, limit, reverse }).map((item) => item.key))
  }
}

export const raw: Raw = make(Store)
export const rawOn = make

/** Makes a backend asynchronous: it has no synchronous methods, and responds after an iteration of the event loop. */
export const later = (backend: Backend["Service"]): Backend["Service"] => ({
  capabilities: backend.capabilities,
  read: (request) => Effect.andThen(Effect.yieldNow, backend.read(request)),
  commit: (requests) =>
    Effect.andThen(
      Effect.yieldNow,
      Effect.tap(backend.commit(requests), () => Effect.yieldNow)
    ),
  changes: backend.changes,
  outcome: backend.outcome
})

/** A store that tests of the engine run on, a new one at each call. */
export interface StoreSetup {
  readonly name: string
  readonly layer: () => Layer.Layer<Store, StoreError>
}

export const setups: ReadonlyArray<StoreSetup> = [
  { name: "in memory", layer: () => Store.layer(MemoryBackend.layer()) },
  { name: "answering later", layer: () => Store.layer(Layer.sync(Backend, () => later(MemoryBackend.make()))) }
]
