/**
 * Backs up all stores of an application into a folder (`manifest.ts`). The default and the named stores are copied
 * together, and end at one moment (`Cut.ts`). Each other part begins when the one before it has ended. So its copy has
 * every commit that preceded a commit in the copy of an earlier one.
 */
import * as Cause from "effect/Cause"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as FileSystem from "effect/FileSystem"
import * as Backup from "../admin/backup/Backup.ts"
import { copyStore, endAtMoment, fellBehind } from "../admin/backup/copyStore.ts"
import { sourceKey, sourceOf, type Sources, writeSources } from "../admin/backup/sources.ts"
import { encodeFrames } from "../admin/backup/steps.ts"
import { writeAtomically } from "../admin/backup/writeAtomically.ts"
import { invalidInput, isNoSuchTenant, unavailable } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import type { Entry } from "../core/TenantEntry.ts"
import { maxPauseOf } from "../partitions/WholeSet.ts"
import { Store } from "../stm/store/Store.ts"
import type { TenantStores } from "../tenants/TenantStores.ts"
import { Cut } from "./Cut.ts"
import { inParallel, labelOf, type Part, type TrackProgress } from "./Part.ts"
import { type SavedFile, type SavedPart, writeManifest } from "./manifest.ts"

interface Options {
  /** Why some stores of the application could not be opened, and so are not among the parts. */
  readonly failures?: ReadonlyArray<string> | undefined
  readonly maxPause?: Duration.Input | undefined
  readonly trackProgress?: TrackProgress | undefined
}

/** A name may be too long for a file, or differ from another only in case. The index keeps the files apart. */
const fileNameOf = (name: string, index: number): string => `${index}-${name.replaceAll(/[^\w-]/g, "_").slice(0, 64)}`

const makeFolder = (path: string) =>
  FileSystem.FileSystem.use((fs) => fs.makeDirectory(path, { recursive: true, mode: 0o700 }))

/** Copies the parts into a folder. A store that can't be copied does not stop the others, and is added to `failures`. */
class Copier {
  readonly failures: Array<string>
  /** Partitions list their sources in their own folder. */
  readonly sources: Sources = {}
  private readonly folder: string
  private readonly options: Options

  constructor(folder: string, options: Options) {
    this.folder = folder
    this.options = options
    this.failures = [...(options.failures ?? [])]
  }

  /** Copies the default and the named stores, which come first. Also returns why they are no cut. */
  stores<D>(parts: ReadonlyArray<Part<D>>, maxPauseMillis: number) {
    return Effect.gen({ self: this }, function* () {
      const cut = parts.length > 1 ? new Cut(parts.length) : undefined
      const finding = yield* Effect.forkScoped(cut?.find(maxPauseMillis) ?? Effect.void, { startImmediately: true })
      // Only a copy that has failed ends before the cut is decided.
      const copy = (part: Part<D>, index: number) => Effect.tap(this.part(part, index, cut), Fiber.interrupt(finding))
      const saved = yield* Effect.forEach(parts, copy, { concurrency: "unbounded" })
      return { saved, whyNoCut: cut?.whyNot }
    }).pipe(Effect.scoped)
  }

  part<D>(part: Part<D>, index: number, cut?: Cut): Effect.Effect<SavedPart, never, D | FileSystem.FileSystem> {
    const { kind, name } = part
    const path = fileNameOf(name, index)
    return Effect.gen({ self: this }, function* () {
      if (part.kind === "tenants") return { kind, name, ...(yield* this.tenants(part.all, path)) }
      if (part.kind === "store")
        return {
          kind,
          name,
          files: [yield* Effect.provideService(this.store(path, cut, labelOf(part)), Store, part.store)]
        }
      const { maxPause, trackProgress } = this.options
      const summaries = yield* part.all.backup(`${this.folder}/${path}`, { maxPause, onProgress: trackProgress?.() })
      return { kind, name, files: summaries.map((summary, i) => ({ ...summary, file: `${path}/${i}.backup` })) }
    }).pipe(Effect.catchCause((cause) => Effect.as(this.failed(labelOf(part), cause), { kind, name, files: [] })))
  }

  private store(path: string, cut?: Cut, label = "") {
    return Effect.gen({ self: this }, function* () {
      const [store, file, onProgress] = [yield* Store, `${path}.backup`, this.options.trackProgress?.()]
      const { engine } = store
      const frames = copyStore(engine.backend, cut && endAtMoment((buffer) => cut.join({ label, engine, buffer })))
      const verify = (written: string) => Backup.verify(Backup.fromFile(written), { onProgress })
      const copy = writeAtomically(`${this.folder}/${file}`, encodeFrames(frames, onProgress), verify)
      const summary = yield* Effect.retry(copy, { while: (error) => error === fellBehind, times: 2 })
      this.sources[sourceKey(file, summary)] = sourceOf(store)
      return { ...summary, file } satisfies SavedFile
    })
  }

  /** The directory's store is copied before this, so the entries include every tenant that is in that copy. */
  private tenants<D>(all: TenantStores<StoreError, never, D>, path: string) {
    return Effect.gen({ self: this }, function* () {
      yield* makeFolder(`${this.folder}/${path}`)
      const entries = new Map(yield* all.directory.all)
      const copy = ([tenant, entry]: readonly [string, Entry], index: number) =>
        Effect.provide(this.store(`${path}/${fileNameOf(tenant, index)}`), all.layer(tenant)).pipe(
          Effect.map((saved): SavedFile => ({ ...saved, tenant })),
          Effect.catchIf(isNoSuchTenant, () =>
            Effect.sync(() => void entries.set(tenant, { ...entry, state: "removed" }))
          ),
          Effect.catchCause((cause) => this.failed(`the tenant ${JSON.stringify(tenant)}`, cause))
        )
      const ready = [...entries].filter(([, { state }]) => state === "ready")
      const files = yield* Effect.forEach(ready, copy, inParallel)
      return { files: files.filter((file) => file !== undefined), entries: [...entries] }
    })
  }

  /** Takes a defect, too. A backend dies if it needs a service of a Layer that has failed. */
  private failed(label: string, cause: Cause.Cause<unknown>): Effect.Effect<undefined> {
    return Effect.sync(() => void this.failures.push(`${label}: ${Cause.prettyErrors(cause)[0]?.message}`))
  }
}

/**
 * Copies the parts, of which the single stores must come first. If a store can't be copied, this copies the others, and
 * fails without a manifest. If the single stores are no cut, the backup is complete, and `whyNoCut` has the reason.
 */
export const backUp = Effect.fnUntraced(function* <D>(
  parts: ReadonlyArray<Part<D>>,
  folder: string,
  options: Options = {}
) {
  const maxPauseMillis = yield* maxPauseOf(options)
  yield* makeFolder(folder)
  if ((yield* (yield* FileSystem.FileSystem).readDirectory(folder)).length > 0)
    return yield* invalidInput(`The folder ${folder} is not empty. No backup was made. Choose another path`)
  const copier = new Copier(folder, options)
  const stores = parts.filter(({ kind }) => kind === "store")
  const { saved, whyNoCut } = yield* copier.stores(stores, maxPauseMillis)
  for (const part of parts.slice(stores.length)) saved.push(yield* copier.part(part, saved.length))
  if (copier.failures.length > 0)
    return yield* unavailable(
      `The backup is not complete, so its files can only be restored one by one. Fix these stores, and back up into a new folder:\n${copier.failures.join("\n")}`
    )
  yield* writeSources(folder, copier.sources)
  yield* writeManifest(folder, saved)
  return { parts: saved, whyNoCut }
})
