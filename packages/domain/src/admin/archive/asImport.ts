/**
 * Closes a store for `weft import`, as a restore does. An import fills one collection after the other, so a worker could
 * take from a queue that is imported, and write to a collection that is still to be emptied.
 */
import * as Effect from "effect/Effect"
import { denied, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { ownMarkers, saysImporting } from "../../stm/store/restoreMarker.ts"
import { Store } from "../../stm/store/Store.ts"
import { Restorer } from "../backup/Restorer.ts"

/**
 * Runs `check`, and then `fill` while the store is closed to all other engines. So nothing else may use the caller's engine.
 * `check` learns whether an earlier import has not finished. Without `fill`, the store stays as it is.
 */
export const asImport = Effect.fnUntraced(function* <E, R, E2 = never, R2 = never>(
  check: (isUnfinished: boolean) => Effect.Effect<unknown, E, R>,
  fill: Effect.Effect<void, E2, R2> | undefined
) {
  const { engine } = yield* Store
  if (engine.user !== undefined) return yield* needsAdministrator()
  const [marker] = (yield* engine.backend.read({ keys: [restoreMarker], ranges: [] })).cells
  const isUnfinished = saysImporting(marker?.value)
  if (isUnfinished) ownMarkers.set(engine, marker!.version)
  yield* check(isUnfinished)
  if (fill === undefined) return
  const steps = new Restorer(Store, engine)
  const open = Effect.mapError(steps.finish, mayBeClosed)
  // The steps of a `Restorer` need only its store.
  yield* Effect.acquireUseRelease(
    steps.beginImport,
    () => fill,
    () => open
  ) as Effect.Effect<void, E2 | StoreError, R2 | Store>
})

const needsAdministrator = (): StoreError =>
  denied(
    "An import of a queue, a job queue or a topic together with other collections closes the store, so it needs an administrator. " +
      "Nothing was imported. Use an administrator's token, or export and import each collection alone, and the queues last"
  )

const mayBeClosed = (cause: StoreError): StoreError =>
  unavailable(
    `The store may still be closed. If so, import again with --replace when this is fixed: ${cause.reason.message}`,
    { cause }
  )
