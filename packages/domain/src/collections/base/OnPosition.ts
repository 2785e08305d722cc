/**
 * Lets a server tell its client how far a stream of changes has come. A quiet collection has no changes from which the
 * client could resume. After the commits of others have passed through the log, it would get a gap for nothing.
 */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { Version } from "../../core/commits/Version.ts"

/** A stream runs this when it has emitted all its changes up to a version. It waits for the effect. */
export const OnPosition = Context.Reference<((version: Version) => Effect.Effect<unknown>) | undefined>(
  "@weft/OnPosition",
  { defaultValue: () => undefined }
)
