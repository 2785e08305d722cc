/**
 * Backs up and restores all tenants and their directory, for the command line. A backup is a folder with an ordinary
 * backup of each store. Its *manifest* lists the tenants and their files. The manifest is written last, so it also
 * marks the backup as complete. No transaction spans two tenants, so each tenant is copied at a different moment.
 */
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Backup from "../admin/backup/Backup.ts"
import { asRestore, prepareRestore, whileClosed } from "../admin/backup/steps.ts"
import { writeAtomically } from "../admin/backup/writeAtomically.ts"
import { hasCode, invalidInput, isNoSuchTenant, unavailable } from "../backend/errors.ts"
import { StoreError } from "../backend/StoreError.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import { isRestoreNotComplete } from "../stm/store/restoreMarker.ts"
import { Store } from "../stm/store/Store.ts"
import { Entry, isRemoved } from "./Directory.ts"
import { refuseIfOthers } from "./marker.ts"
import type { TenantStores } from "./TenantStores.ts"

type Stores<R, D> = TenantStores<StoreError, R, D>

/** A file in the folder. The checksum distinguishes it from a file of another backup. */
const BackupFile = Schema.Struct({ file: Schema.String, checksum: Schema.String })
type BackupFile = typeof BackupFile.Type

/** Only a tenant that was ready has a `copy`. */
const ManifestEntry = Schema.Struct({ tenant: Schema.String, entry: Entry, copy: Schema.optional(BackupFile) })

const Manifest = Schema.fromJsonString(Schema.Struct({ directory: BackupFile, tenants: Schema.Array(ManifestEntry) }))

const manifestFile = "tenants.json"

/** How many stores are open at the same time. Each needs a few megabytes. */
const inParallel = { concurrency: 8 }

const halfRestored = "some tenants have their old data, or refuse all processes. Run it again with --replace"

const notEmpty = "Its store is not empty. Nothing was changed. To replace the stores' contents, add --replace"

/** Adds the owner's name to an error, because the error of a store does not name its tenant. */
const withOwnerName =
  (owner: string) =>
  <E>(cause: E): E | StoreError => {
    if (!StoreError.is(cause)) return cause
    if (hasCode(cause, "NotEmpty")) return invalidInput(`${owner} can't be restored: ${notEmpty}`)
    return unavailable(`${owner} can't be restored: ${cause.reason.message}`, { cause })
  }

/** A name may be too long for a file, or differ from another only in case. The index keeps the files apart. */
const fileOf = (tenant: string, index: number): string =>
  `${index}-${tenant.replaceAll(/[^\w-]/g, "_").slice(0, 64)}.backup`

/** Returns a summary of each file. A tenant that can't be copied does not stop the others, but the backup then fails. */
export const backUp = Effect.fnUntraced(function* <R, D>(stores: Stores<R, D>, folder: string) {
  const { all, store } = stores.directory
  yield* (yield* FileSystem.FileSystem).makeDirectory(folder, { recursive: true, mode: 0o700 })
  const summaries: Array<Backup.Summary & { readonly file: string; readonly tenant?: string | undefined }> = []
  const save = <Id = Store>(file: string, tenant?: string, options?: Backup.BackupOptions<Id>) =>
    Effect.map(Backup.toFile(`${folder}/${file}`, options), (summary): BackupFile => {
      summaries.push({ ...summary, file, tenant })
      return { file, checksum: summary.checksum }
    })
  // The directory is backed up first, so that the manifest lists every tenant that is in the directory's backup.
  const directory = yield* save("directory.backup", undefined, { store })
  const failures: Array<string> = []
  const copyTenant = ([tenant, entry]: readonly [string, Entry], index: number) =>
    entry.state !== "ready"
      ? Effect.succeed({ tenant, entry })
      : Effect.provide(save(fileOf(tenant, index), tenant), stores.layer(tenant)).pipe(
          Effect.map((copy) => ({ tenant, entry, copy })),
          Effect.catch((error) => {
            if (!isNoSuchTenant(error)) failures.push(`${JSON.stringify(tenant)}: ${error.message}`)
            return Effect.succeed({ tenant, entry: { ...entry, state: "removed" as const } })
          })
        )
  const tenants = yield* Effect.forEach(yield* all, copyTenant, inParallel)
  if (failures.length > 0)
    return yield* unavailable(
      `The backup is not complete, so its files can only be restored one by one. Fix or remove these tenants, and back up into a new folder:\n${failures.join("\n")}`
    )
  const text = yield* Effect.orDie(Schema.encodeEffect(Manifest)({ directory, tenants }))
  yield* writeAtomically(`${folder}/${manifestFile}`, Stream.encodeText(Stream.succeed(text)), () => Effect.void)
  return summaries
})

/** Checks that a backup is complete, and that its files belong together. Needs no store. */
export const verify = Effect.fnUntraced(function* (folder: string) {
  const text = (yield* FileSystem.FileSystem).readFileString(`${folder}/${manifestFile}`)
  const manifest = yield* Effect.mapError(Effect.flatMap(text, Schema.decodeEffect(Manifest)), (cause) =>
    invalidInput(
      `${folder} has no readable ${manifestFile}. Nothing was changed. Use a complete backup of all tenants`,
      { cause }
    )
  )
  const copies = manifest.tenants.flatMap(({ copy, tenant }) => (copy === undefined ? [] : { ...copy, tenant }))
  const verifyOne = Effect.fnUntraced(function* ({
    checksum,
    file,
    tenant
  }: BackupFile & { readonly tenant?: string }) {
    const summary = yield* Backup.verify(Backup.fromFile(`${folder}/${file}`))
    if (summary.checksum === checksum) return { ...summary, file, tenant }
    return yield* invalidInput(`${file} is from a different backup. Nothing was changed. Use all files of one backup`)
  })
  return { manifest, summaries: yield* Effect.forEach([manifest.directory, ...copies], verifyOne, inParallel) }
})

/**
 * Restores the tenants, and then the directory. Tenants that were created since the backup are preserved, and removed
 * ones are not revived. Returns the summaries of the restored files, the names of the tenants that stay removed, and
 * whether the directory had any readable entries before. `onBegin` runs before the first change.
 */
export const restore = Effect.fnUntraced(function* <R, D>(
  stores: Stores<R, D>,
  folder: string,
  { onBegin, replace }: { readonly replace: boolean; readonly onBegin: Effect.Effect<void> }
) {
  const { directory } = stores
  const { manifest, summaries } = yield* verify(folder)
  const prepare = (store: StoreShape, { file }: BackupFile) =>
    Effect.provideService(prepareRestore(Backup.fromFile(`${folder}/${file}`), Store, replace), Store, store)
  const directorySteps = yield* Effect.mapError(
    prepare(yield* directory.store, manifest.directory),
    withOwnerName("The directory")
  )
  // After a restore that was killed, the directory is unreadable. It then counts as empty. Removed tenants still stay
  // removed, because their own stores refuse the restore.
  const readEntries = directory.all.pipe(
    Effect.catchIf(isRestoreNotComplete, () => Effect.succeed([])),
    Effect.map((all) => new Map(all))
  )
  const present = yield* readEntries
  const copies = manifest.tenants.flatMap(({ copy, ...listed }) => (copy === undefined ? [] : { copy, ...listed }))
  const removed = new Set(copies.map(({ tenant }) => tenant).filter((tenant) => isRemoved(present.get(tenant))))
  const forEachTenant = <E, R2>(use: (steps: typeof directorySteps) => Effect.Effect<unknown, E, R2>) =>
    Effect.forEach(
      copies.filter(({ tenant }) => !removed.has(tenant)),
      ({ copy, entry: { token }, tenant }) =>
        stores
          .use(tenant, true, (store) =>
            Effect.andThen(refuseIfOthers(store, { name: tenant, token }), Effect.flatMap(prepare(store, copy), use))
          )
          .pipe(
            Effect.catchIf(isNoSuchTenant, () => Effect.sync(() => removed.add(tenant))),
            Effect.mapError(withOwnerName(`The tenant ${JSON.stringify(tenant)}`))
          ),
      inParallel
    )
  // Not all stores can be open at the same time, so a first pass only checks them.
  yield* forEachTenant(() => Effect.void)
  yield* onBegin
  const run = ({ close, fill, open }: typeof directorySteps) => Effect.all([close, fill, open])
  const restoreDirectory = Effect.gen(function* () {
    // The application has continued to create and remove tenants since the first read.
    const entries = yield* readEntries
    yield* run(directorySteps)
    for (const { copy, entry, tenant } of manifest.tenants) {
      if (isRemoved(entries.get(tenant)) || (copy === undefined && entries.has(tenant))) continue
      entries.set(tenant, removed.has(tenant) ? { ...entry, state: "removing" } : entry)
    }
    // The wake-ups were backed up at another moment than the tenants' jobs, so each tenant wakes once. For an
    // unfinished removal, `advance` adds the job that finishes it.
    yield* Effect.forEach(
      entries,
      ([tenant, entry]) =>
        Effect.andThen(
          directory.entries.set(tenant, entry),
          entry.state === "ready" ? directory.wakeUps.wakeBy(tenant) : directory.advance(tenant, entry.state)
        ),
      inParallel
    )
  })
  yield* whileClosed(Effect.andThen(forEachTenant(run), restoreDirectory), halfRestored)
  return {
    summaries: summaries.filter(({ tenant }) => tenant === undefined || !removed.has(tenant)),
    removed,
    hadDirectory: present.size > 0
  }
}, asRestore)
