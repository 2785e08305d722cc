/**
 * Backs up a file store for `FileBackend.backup`, unless the check of the whole file has found corruption. The check is
 * needed because the reads of a backup would not notice a key that a corrupt page hides.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { PlatformError } from "effect/PlatformError"
import type { Backend } from "@weft/domain/Backend"
import * as Backup from "@weft/domain/Backup"
import { Store } from "@weft/domain/Store"
import { corrupt, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Integrity } from "./maintenance.ts"

/** Bundlers accept a missing package only if its import is inside `try`. */
const importFileSystem = async () => {
  try {
    return await import("@effect/platform-node/NodeFileSystem")
  } catch {
    return undefined
  }
}

const loadFileSystem = Effect.flatMap(Effect.promise(importFileSystem), (loaded) => {
  if (loaded !== undefined) return Effect.succeed(loaded.layer)
  const message =
    "A backup to a file needs a package that is not installed. No backup was made. Run: npm install @effect/platform-node"
  return Effect.fail(unavailable(message))
})

export const checkedBackup = Effect.fnUntraced(function* (
  { corruptions }: Integrity,
  backend: Layer.Layer<Backend, StoreError>,
  to: string
): Effect.fn.Return<Backup.Summary, StoreError | PlatformError> {
  if (corruptions.length > 0) {
    const message = `The store is corrupt. ${corruptions.slice(0, 3).join(" ")} No backup was made. Keep the earlier backups`
    return yield* corrupt(message)
  }
  return yield* Effect.provide(
    Backup.toFile(to),
    Layer.merge(yield* loadFileSystem, Store.layer(backend, { reportMillis: 0 }))
  )
})
