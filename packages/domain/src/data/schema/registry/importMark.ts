/**
 * The mark of an import that is not complete, in the `History` of a collection. `ImportMarks.ts` writes it together
 * with `isDropping` and `isReset`. So no process opens the collection, and all continue afterwards. A version of Weft
 * that doesn't know the mark sees an unfinished reset.
 */
import * as Effect from "effect/Effect"
import { hasCode } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Value } from "../../../core/values/Value.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import { type History, historyKey, storedOf } from "./SchemaCells.ts"

/** Whether a drop or a reset has begun and not ended. */
export const isBeingDropped = ({ importing, isDropping }: History): boolean => isDropping && importing === undefined

/** Whether the cell of a collection's history has the mark. */
export const hasImportMark = (name: string, value: Value): boolean =>
  storedOf([{ key: historyKey(name), value }], name).history.importing !== undefined

/**
 * Called if a collection that is in use fails to open again. After an unfinished reset, each further operation must
 * open it, because most reads don't notice a reset.
 */
export const forgetOpenedAfter = (error: StoreError, store: StoreKey<any>): Effect.Effect<void, never, any> =>
  hasCode(error, "Resetting") ? Effect.map(store, ({ engine }) => engine.forgetOpened()) : Effect.void
