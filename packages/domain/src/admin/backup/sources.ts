/**
 * Keeps the restore of several stores within one system. The *source* of a backup is the location that it was taken
 * from. If some targets are the sources of their backups and others are not, a URL was probably forgotten, and a
 * restore into staging would replace a store of production.
 *
 * Identities alone don't tell, because a restore into an empty store gives it the identity of the source. So a folder
 * of backups lists their sources in a file of its own, which has only random names and hashes.
 */
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { invalidInput } from "../../backend/errors.ts"
import { findStore, locationOf } from "../../backend/identity/identityCells.ts"
import { places } from "../../backend/copies.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { epochOf } from "../../core/commits/Version.ts"
import { compare, type Found, identityOf } from "../../core/StoreIdentity.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { Summary } from "./BackupTypes.ts"
import { dataProbeRanges } from "./Restorer.ts"
import { writeAtomically } from "./writeAtomically.ts"

const sourcesFile = "locations.json"

const Source = Schema.Struct({
  location: Schema.String,
  place: Schema.optional(Schema.Struct({ address: Schema.String, machine: Schema.String }))
})

type Source = typeof Source.Type

const Sources = Schema.fromJsonString(
  Schema.Struct({ format: Schema.Literal(1), sources: Schema.Record(Schema.String, Source) })
)

/** The sources of the backups in a folder, by `sourceKey`. */
export type Sources = Record<string, Source>

/** With the checksum, a list that another backup has left in the folder matches no file. */
export const sourceKey = (file: string, { checksum }: Summary): string => `${file.split("/").at(-1)} ${checksum}`

export const sourceOf = (store: StoreShape): Source => {
  const { backend } = store.engine
  // After a move, the place is still that of the old location.
  const place = backend.capabilities.movedTo === undefined ? places.get(backend)?.() : undefined
  return { location: locationOf(backend).name, place }
}

export const writeSources = Effect.fnUntraced(function* (folder: string, sources: Sources) {
  const path = `${folder}/${sourcesFile}`
  const text = yield* Effect.orDie(Schema.encodeEffect(Sources)({ format: 1, sources }))
  yield* (yield* FileSystem.FileSystem).remove(path, { force: true })
  yield* writeAtomically(path, Stream.encodeText(Stream.succeed(text)), () => Effect.void)
})

/** The folders of 634d63edc and 8045a955e list no sources. */
export const readSources = Effect.fnUntraced(function* (folder: string) {
  const [fs, path] = [yield* FileSystem.FileSystem, `${folder}/${sourcesFile}`]
  if (!(yield* fs.exists(path))) return {} as Sources
  const { sources } = yield* Effect.mapError(Schema.decodeEffect(Sources)(yield* fs.readFileString(path)), (cause) =>
    invalidInput(
      `${path} is corrupt, or a newer Weft wrote it. Nothing was changed. To restore without it, check the URL of each store, and delete that file`,
      { cause }
    )
  )
  return sources as Sources
})

/** What a target is to its backup. */
export interface Standing {
  /** Names the store in a message. */
  readonly label: string
  /** Whether it is the source, or is at its address. */
  readonly isSource: boolean
  /** Whether an earlier restore has put it in the place of the source, at another address. */
  readonly isStandIn: boolean
  readonly isEmpty: boolean
}

/** Whether the store of the backup has done nothing but move since then, and has arrived here. */
const hasMovedHere = (found: Found, saved: Summary): boolean =>
  identityOf(found) === saved.identity &&
  (found.origin?.movedSince ?? Infinity) <= epochOf(saved.version) &&
  found.origin!.epoch > epochOf(saved.version)

/** Without a recorded source: the store was created here, or came here early enough to have had the backup's version. */
const mayBeSource = (found: Found, saved: Summary): boolean =>
  found.location.name === saved.identity ||
  (found.origin?.identity === saved.identity &&
    found.origin.epoch <= epochOf(saved.version) &&
    found.version >= saved.version)

export const standingOf = Effect.fnUntraced(function* (
  label: string,
  store: StoreShape,
  saved: Summary,
  source: Source | undefined
) {
  const { backend } = store.engine
  const found = yield* findStore(backend)
  const { ranges } = yield* backend.read({ keys: [], ranges: dataProbeRanges })
  const isEmpty = ranges.every(({ length }) => length === 0)
  const standing = (isSource: boolean): Standing => ({
    label,
    isEmpty,
    isStandIn: found.origin?.standsInFor === saved.identity,
    isSource: isSource || hasMovedHere(found, saved)
  })
  if (source === undefined) return standing(mayBeSource(found, saved))
  const [here, there] = [sourceOf(store).place, source.place]
  const isSameAddress = here && there && here.address === there.address
  if (found.location.name === source.location) {
    if (isSameAddress !== false) return standing(true)
    // A file at another address is a copy. A server's address has many spellings, so only missing commits reveal a copy.
    const seen = { ...saved, location: source.location, atMillis: saved.takenMillis }
    return standing(backend.capabilities.name !== "file" && compare(seen, found, false) === "same")
  }
  // The source was lost. Its replacement is still empty, or an earlier restore has filled it.
  const isReplacement = isEmpty || identityOf(found) === saved.identity
  return standing(isReplacement && isSameAddress === true && here!.machine === there!.machine)
})

/** A message names at most this many stores of each side. An application may have thousands of tenants. */
const maxLabels = 5

const listOf = (standings: ReadonlyArray<Standing>): string => {
  const labels = standings.slice(0, maxLabels).map(({ label }) => label)
  return labels.join(", ") + (standings.length > maxLabels ? ` and ${standings.length - maxLabels} more` : "")
}

/** Whether the targets are the system that the backup was taken from. One stand-in alone may be part of a copy. */
export const isAtSource = (standings: ReadonlyArray<Standing>): boolean =>
  standings.some(({ isSource }) => isSource) || standings.every(({ isStandIn }) => isStandIn)

/** Fails if only some targets are the sources of their backups or stand in for them, unless none has anything to lose. */
export const refuseMix = (standings: ReadonlyArray<Standing>): Effect.Effect<void, StoreError> => {
  const { others, sources } = Object.groupBy(standings, (it) => (it.isSource || it.isStandIn ? "sources" : "others"))
  if (sources === undefined || others === undefined || standings.every(({ isEmpty }) => isEmpty)) return Effect.void
  return invalidInput(
    `The URLs seem to lead to two systems: ${listOf(sources)} to the one that the backup was taken from, but ${listOf(others)} to another. Nothing was changed. ` +
      "To restore elsewhere, such as into staging, change the URL of every store. To recover one lost store, restore only its file. " +
      "If these are one system, and all its stores should go back to the backup, add --allow-mixed or `allowMixed: true`"
  )
}
