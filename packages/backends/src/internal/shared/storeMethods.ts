/** Two methods of a `Backend` that are alike in several stores: the outcome of a commit, and the stream of changes. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { Change, CommitId, Outcome } from "@weft/domain/core/commits/Commit"
import * as Version from "@weft/domain/core/commits/Version"
import { outcomeOf, sealRequest } from "@weft/domain/core/machine/Machine"
import type { StoreError } from "@weft/domain/StoreError"

/**
 * Returns the outcome of a commit. It sends a *seal*: a request with the same id and no effect. If the store has never
 * seen the id, the seal makes it reject that id from then on.
 */
export const outcome = (commit: Backend["Service"]["commit"], id: CommitId): Effect.Effect<Outcome, StoreError> =>
  Effect.map(commit([sealRequest(id, Version.none)]), ([reply]) => outcomeOf(reply))

/**
 * Streams the changes after a version. `next(version)` waits for changes after `version`, and returns the first of
 * them.
 */
export const changesAfter = (
  from: Version.Version,
  next: (from: Version.Version) => Effect.Effect<ReadonlyArray<Change>, StoreError>
): Stream.Stream<Change, StoreError> =>
  Stream.fromPull(
    Effect.sync(() => {
      let at = from
      return Effect.flatMap(
        Effect.suspend(() => next(at)),
        ([first, ...rest]) => {
          const last = rest.at(-1) ?? first!
          at = last._tag === "Gap" ? last.to : last.version
          return Effect.succeed([first!, ...rest] as const)
        }
      )
    })
  )
