/**
 * Lets a process find the new location of a store that has moved. The old location records only the name of the new
 * one. Each process turns that name into a backend by its own configuration.
 */
import * as Context from "effect/Context"
import type * as Layer from "effect/Layer"
import type { Backend } from "../../../backend/Backend.ts"

/**
 * Returns the backend of a location by the name that `Move.run` was given. Provide it to the Layer of a store, so that
 * the process follows a move without a restart. The process calls it only during or after a move, and again after a
 * failure.
 * A process that can't open the location is still fenced: its calls fail with `Unavailable` and the code `Moved`.
 */
export const Locations = Context.Reference<((name: string) => Layer.Layer<Backend, unknown>) | undefined>(
  "@weft/domain/Move/Locations",
  { defaultValue: () => undefined }
)
