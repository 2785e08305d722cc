/**
 * The service that represents an open store in Effect's context, and the type of its keys. They are not in `Store.ts`,
 * so that operations can refer to them without an import cycle.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Capabilities } from "../../backend/Backend.ts"
import { ifSameVersion } from "../../backend/copies.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Engine } from "./Engine.ts"

/** An open store: one engine on one backend. */
export interface StoreShape {
  /** The capabilities and limits of the backend. */
  readonly capabilities: Capabilities
  /** @internal */
  readonly engine: Engine
}

/** Identifies a store: `Store` itself, or a class made by `Store.named`. */
export type StoreKey<Id> = Context.Key<Id, StoreShape>

/** Returns the open store of a key. Fails if another version of Weft has opened it. */
export const storeIn = <Id>(key: StoreKey<Id>): Effect.Effect<StoreShape, StoreError, Id> =>
  Effect.flatMap(key, (shape) => ifSameVersion("the store", shape.engine.weftVersion, shape))
