/** Lets a command check the files of the stores that an application's Layers open. A Layer hides its file's path. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"

type Check = (file: { readonly path: string; readonly journal: "wal" | "rollback" }) => Effect.Effect<void, StoreError>

/** Runs before the file store opens a file. If it fails, the store is not opened. */
export const BeforeFileOpens = Context.Reference<Check>("@weft/backends/BeforeFileOpens", {
  defaultValue: () => () => Effect.void
})
