/**
 * The backup of an application is a folder with an ordinary backup of each store. Its *manifest* lists the parts, and
 * binds each file to its store by a checksum. The manifest is written last, so it also marks the backup as complete.
 */
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Backup from "../admin/backup/Backup.ts"
import { writeAtomically } from "../admin/backup/writeAtomically.ts"
import { corrupt, invalidInput } from "../backend/errors.ts"
import { Entry } from "../tenants/Directory.ts"
import { inParallel, type Part, type TrackProgress } from "./Part.ts"

const manifestFile = "application.json"

/** The directory of a class of tenants, when the tenants were copied. Only a tenant that was ready has a file. */
const Entries = Schema.Array(Schema.Tuple([Schema.String, Entry]))

const ListedFile = Schema.Struct({
  file: Schema.String.check(Schema.isPattern(/^([\w-]+\/)?[\w-]+\.backup$/)),
  checksum: Schema.String,
  tenant: Schema.optional(Schema.String)
})

const ListedPart = Schema.Struct({
  kind: Schema.Literals(["store", "partitions", "tenants"]),
  name: Schema.String,
  files: Schema.Array(ListedFile),
  entries: Schema.optional(Entries)
})

const Manifest = Schema.fromJsonString(Schema.Struct({ format: Schema.Literal(1), parts: Schema.Array(ListedPart) }))

/** The backup of one store. `file` is its path within the folder. */
export interface SavedFile extends Backup.Summary {
  readonly file: string
  readonly tenant?: string | undefined
}

/** The backup of one part. */
export interface SavedPart extends Pick<Part, "kind" | "name"> {
  readonly files: ReadonlyArray<SavedFile>
  readonly entries?: typeof Entries.Type | undefined
}

/** A folder whose files `verify` has checked. */
export interface Verified {
  readonly folder: string
  readonly parts: ReadonlyArray<SavedPart>
}

export const writeManifest = Effect.fnUntraced(function* (folder: string, parts: ReadonlyArray<SavedPart>) {
  const text = yield* Effect.orDie(Schema.encodeEffect(Manifest)({ format: 1, parts }))
  yield* writeAtomically(`${folder}/${manifestFile}`, Stream.encodeText(Stream.succeed(text)), () => Effect.void)
})

/** Checks that a backup is complete, and that each file is the one that was written there. Needs no store. */
export const verify = Effect.fnUntraced(function* (folder: string, trackProgress?: TrackProgress) {
  const text = (yield* FileSystem.FileSystem).readFileString(`${folder}/${manifestFile}`)
  const manifest = yield* Effect.mapError(Effect.flatMap(text, Schema.decodeEffect(Manifest)), (cause) =>
    invalidInput(
      `${folder} has no readable ${manifestFile}. Nothing was changed. Use a folder from a \`weft backup --module\` that has succeeded`,
      { cause }
    )
  )
  const verifyFile = Effect.fnUntraced(function* ({ checksum, file, tenant }: typeof ListedFile.Type) {
    const summary = yield* Effect.catchTag(
      Backup.verify(Backup.fromFile(`${folder}/${file}`), { onProgress: trackProgress?.() }),
      "StoreError",
      ({ reason }) => corrupt(`${file} can't be restored: ${reason.message}`)
    )
    if (summary.checksum === checksum) return { ...summary, file, tenant }
    return yield* invalidInput(
      `${file} is the backup of another store, or from another time. Nothing was changed. Use all files of one backup, with their names`
    )
  })
  const parts = yield* Effect.forEach(manifest.parts, (part) =>
    Effect.map(Effect.forEach(part.files, verifyFile, inParallel), (files): SavedPart => ({ ...part, files }))
  )
  return { folder, parts } satisfies Verified
})
