/**
 * Lets a server report the progress of a change stream to its client. A client resumes a broken stream from its last
 * element. If the collection is quiet while others are busy, that element soon is older than the store's log. The
 * client would then get a `Gap`, although it has missed nothing.
 */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { Version } from "../../../core/commits/Version.ts"

/** A stream runs this when it has emitted all its changes up to a version. It waits for the effect. */
export const OnPosition = Context.Reference<((version: Version) => Effect.Effect<unknown>) | undefined>(
  "@weft/OnPosition",
  { defaultValue: () => undefined }
)
