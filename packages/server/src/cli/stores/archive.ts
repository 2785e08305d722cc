/** The commands `weft export` and `weft import`. They write collections as lines of JSON, and store them again. */
import * as Arr from "effect/Array"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Option from "effect/Option"
import { PlatformError } from "effect/PlatformError"
import * as Pull from "effect/Pull"
import type { Scope } from "effect/Scope"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as CliError from "effect/cli/CliError"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { Archive, type Store } from "@weft/domain"
import type { ImportError } from "@weft/domain/Archive"
import { auditLog, permissionsMap } from "@weft/domain/core/SystemKeys"
import { asImport, Description, firstLineOf } from "@weft/domain/internal"
import * as Catalog from "@weft/domain/internal/Catalog"
import { hasCode } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { onStore, refuse, target, warnOfOldPermissions } from "../common.ts"
import { toggle } from "../flags.ts"
import { type Input, openInput } from "../input.ts"
import { failIfLeftOut, partial, sayLeftOut } from "../leftOut.ts"
import { escaped, printRows } from "../output.ts"
import { progress } from "../progress.ts"
import { writeStdout } from "../stdout.ts"
import { describeNotExported, isTupleSpace, notExported } from "./notExported.ts"

const names = Argument.String("name").pipe(
  Argument.withDescription("Names of collections. Default: all"),
  Argument.variadic()
)

type Named = { readonly name: string }

const onlyInBackups = (spaces: ReadonlyArray<Named>): string =>
  `An export has no tuple spaces. Only \`weft backup\` copies ${spaces.map(({ name }) => name).join(", ")}.`

/** The named collections, or all. Fails if one of them can't be exported. */
const collectionsOf = Effect.fnUntraced(function* (
  entries: ReadonlyArray<Catalog.Entry | Catalog.Unreadable>,
  names: ReadonlyArray<string>
) {
  const wanted = entries.filter(({ name }) => names.length === 0 || names.includes(name))
  const missing = names.filter((name) => !wanted.some((entry) => entry.name === name))
  if (missing.length > 0) {
    return yield* refuse(`There is no collection ${missing.join(", ")}. Nothing was exported. \`weft list\` shows all.`)
  }
  const spaces = wanted.filter(isTupleSpace)
  if (names.length > 0 && spaces.length > 0) return yield* refuse(`${onlyInBackups(spaces)} Nothing was exported.`)
  return yield* Effect.forEach(
    wanted.filter((entry) => !isTupleSpace(entry)),
    handleOf
  )
})

const handleOf = (entry: Catalog.Entry | Catalog.Unreadable): Effect.Effect<Named, CliError.UserError> => {
  if (entry.kind !== "unreadable") return Effect.succeed(entry.handle)
  const message = `${JSON.stringify(entry.name)} can't be exported: ${entry.reason}. Nothing was exported. To export the other collections, name them.`
  return Effect.catch(
    Effect.try(() => Catalog.forArchive(entry.name, entry.storedKind)),
    () => refuse(message)
  )
}

/** How often an export of all collections may restart because a new collection has appeared. */
const maxRestarts = 10

/**
 * Returns the lines of an export. The collections must be listed before the export begins, but its version is fixed
 * only when its first line is read. A collection that was created in between would be missing. So this lists them again
 * after the first line, and starts over if there is a new one.
 */
export const linesOf = (
  names: ReadonlyArray<string>,
  restarts = 0
): Stream.Stream<string, StoreError | CliError.UserError, Store> =>
  Effect.gen(function* () {
    // This uses the whole catalog, not `readable`. If a user may not read all collections, the export must fail instead
    // of leaving some out.
    const entries = yield* names.length === 0
      ? Catalog.list
      : Effect.map(Effect.forEach(new Set(names), Catalog.get), Arr.getSomes)
    const pull = yield* Stream.toPull(Archive.export(yield* collectionsOf(entries, names)))
    // An export has at least two lines.
    const first = yield* Pull.catchDone(pull, () => Effect.succeed([]))
    const known = new Set(entries.map(({ name }) => name))
    if (names.length > 0 || (yield* Catalog.list).every(({ name }) => known.has(name)))
      return Stream.concat(Stream.fromIterable(first), Stream.fromPull(Effect.succeed(pull)))
    if (restarts < maxRestarts) return linesOf(names, restarts + 1)
    return yield* refuse(
      "New collections keep appearing. Nothing was exported. Name the collections, or use `weft backup`."
    )
  }).pipe(Stream.unwrap)

/** Wraps a command: shows its errors, and removes its progress line when it ends. */
const handleErrors = <A, E, R>(self: Effect.Effect<A, E | ImportError | PlatformError | StoreError, R>) =>
  Effect.scoped(self).pipe(
    Effect.catchIf(
      (error): error is (ImportError | PlatformError | StoreError) & E =>
        Archive.ImportError.is(error) || error instanceof PlatformError || StoreError.is(error),
      (error) => refuse(textOf(error).replace("`replace: true`", "--replace"))
    )
  )

const textOf = (error: Error): string => (StoreError.is(error) ? error.reason.message : error.message)

/**
 * Writes to a temporary file next to `path`, syncs it, and renames it. So `path` is either complete or as it was
 * before.
 */
const writeFile = Effect.fnUntraced(function* <E, R>(path: string, bytes: Stream.Stream<Uint8Array, E, R>) {
  const fs = yield* FileSystem.FileSystem
  const unfinished = `${path}.${process.pid}.partial`
  const write = Effect.gen(function* () {
    yield* fs.remove(unfinished, { force: true })
    // An export has all data of the store, so only its owner may read it.
    const file = yield* fs.open(unfinished, { flag: "wx", mode: 0o600 })
    yield* Stream.runForEach(bytes, (chunk) => file.writeAll(chunk))
    yield* file.sync
  })
  yield* Effect.scoped(write).pipe(
    Effect.andThen(fs.rename(unfinished, path)),
    Effect.onError(() => Effect.ignore(fs.remove(unfinished)))
  )
})

/** Fails if `path` exists and is neither empty nor an export. It could be the store itself, or a device. */
const checkReplaceable = Effect.fnUntraced(function* (path: string) {
  const fs = yield* FileSystem.FileSystem
  if (!(yield* fs.exists(path))) return
  const isFile = (yield* fs.stat(path)).type === "File"
  const start = isFile ? yield* Stream.mkString(Stream.decodeText(fs.stream(path, { bytesToRead: 16 }))) : undefined
  if (start === "" || start?.startsWith('{"weft"') === true) return
  return yield* refuse(`${path} exists and is not an export. Nothing was exported. Remove it, or choose another file.`)
})

export const exported = Command.make(
  "export",
  {
    ...target,
    names,
    partial,
    output: Flag.String("output").pipe(
      Flag.withMetavar("file"),
      Flag.withDescription("Writes to this file, which is replaced only by a complete export. Default: stdout"),
      Flag.optional
    )
  },
  Effect.fnUntraced(function* ({ json, names, output, partial, ...options }) {
    if (Option.isSome(output)) yield* checkReplaceable(output.value)
    const count = yield* progress("lines")
    const stateAdvice = Option.isSome(output) ? `${output.value} is unchanged` : "Discard what was written"
    const isToTerminal = Option.isNone(output) && (yield* (yield* Stdio.Stdio).stdoutIsTerminal)
    const bytes = linesOf(names).pipe(
      Stream.chunks,
      Stream.tap((lines) => count(lines.length)),
      Stream.map((lines) => (isToTerminal ? escaped(lines.join("")) : lines.join(""))),
      Stream.encodeText
    )
    const incomplete = (why: string) => `The export is not complete${why}. ${stateAdvice}.`
    const written: Effect.Effect<void, Error, Store | Scope | FileSystem.FileSystem | Stdio.Stdio> = Option.match(
      output,
      { onNone: () => writeStdout(bytes), onSome: (path) => writeFile(path, bytes) }
    )
    const write = written.pipe(
      Effect.catch((error) => {
        if (error instanceof CliError.UserError) return Effect.fail(error)
        return refuse(
          incomplete(
            StoreError.is(error) ? `: ${textOf(error)}` : `, because it could not be written: ${error.message}`
          )
        )
      }),
      Effect.catchDefect((defect) => refuse(incomplete(`: ${String(defect)}`))),
      Effect.onInterrupt(() => Console.error(incomplete(", because it was interrupted")))
    )
    const findLeftOut = Effect.all([notExported, sayLeftOut("To copy all stores, use weft backup --module.")])
    const nothing = Effect.succeed<Effect.Success<typeof findLeftOut>>([[], undefined])
    const [leftOut, otherStores] = yield* onStore(options, Effect.tap(names.length > 0 ? nothing : findLeftOut, write))
    // Without --output, stdout has the export.
    if (json) yield* (Option.isSome(output) ? Console.log : Console.error)(JSON.stringify({ leftOut, otherStores }))
    else for (const each of leftOut) yield* Console.error(describeNotExported(each))
    if (leftOut.length > 0 && !partial)
      return yield* refuse(
        "The export was written, but it lacks a part of the store. Use `weft backup`. If you want only the collections, add --partial."
      )
    yield* failIfLeftOut(otherStores, partial, "The export was written")
  }, handleErrors)
).pipe(Command.withDescription("Writes collections as JSON lines, from one snapshot"))

/**
 * Fails if an export was truncated, for example by a full disk. With `--replace`, the import would delete the data that
 * the missing part had.
 */
const checkComplete = Effect.fnUntraced(function* ({ bytes, name: file, size }: Input) {
  const end = yield* Stream.mkString(Stream.decodeText(bytes(Math.max(0, size - maxEndBytes))))
  if (/\{\s*"end"\s*:\s*true\s*\}\s*$/.test(end)) return
  return yield* refuse(
    `${file} is not a complete export: its last line is not {"end":true}. Nothing was changed. Use another export. To import the lines that this one has, end it with that line.`
  )
})

/** How many bytes at the end of an export are searched for its last line. Empty lines may follow that line. */
const maxEndBytes = 1024

const hasWork = (collection: Named): boolean =>
  ["DQueue", "DPriorityQueue", "DJobs", "DTopic"].includes(Description.of(collection)!.kind)

const announceClosing = (isUnfinished: boolean) =>
  Console.error(
    (isUnfinished ? "An earlier import has not finished, so its collections may be incomplete. " : "") +
      "The store is closed during this import, so that no worker runs on a part of the data. Processes lose their locks."
  )

export const imported = Command.make(
  "import",
  {
    ...target,
    file: Argument.File("file", { mustExist: true }).pipe(Argument.withDescription("A file written by `weft export`")),
    replace: toggle("replace", "Replaces what the collections contain. Otherwise they must be empty"),
    dryRun: toggle("dry-run", "Only checks the file and the store. An import does that first, too")
  },
  Effect.fnUntraced(
    function* ({ dryRun, file, json, replace, ...options }) {
      const input = yield* openInput(file)
      const { size: bytes, text } = input
      const first = yield* firstLineOf(text)
      const collections = yield* Effect.try({
        try: () => Catalog.ofExport(first ?? ""),
        catch: String
      }).pipe(
        Effect.catch((problem) =>
          refuse(
            `${file} is not an export that this version can read (${problem}). Nothing was changed. For a backup, use \`weft restore\``
          )
        )
      )
      yield* checkComplete(input)
      const stored = collections.filter(({ name }) => name !== auditLog)
      const closes = stored.length > 1 && stored.some(hasWork)
      const count = yield* progress("bytes", dryRun ? bytes : 2 * bytes)
      const counted = text.pipe(Stream.tap((part) => count(Buffer.byteLength(part))))
      let lines = 0
      const incomplete = `The import is not complete, and what it has begun to fill can't be used. Import ${file} again`
      const store = Archive.import(collections, counted, { replace }).pipe(
        Stream.runForEach(({ line }) => Effect.sync(() => void (lines = line))),
        Effect.catchTag("StoreError", (error): Effect.Effect<never, CliError.UserError | StoreError> =>
          !hasCode(error, "NotEmpty")
            ? refuse(`${incomplete} when this is fixed: ${textOf(error)}`)
            : Effect.fail(error)
        ),
        Effect.catchTag("InputError", ({ message }) => refuse(`${message}. ${incomplete}.`)),
        Effect.onInterrupt(() => Console.error(`${incomplete}.`))
      )
      // A dry run comes first. Otherwise a bad line would be found after the collections were emptied and marked.
      const check = Stream.runLast(Archive.import(collections, counted, { replace, dryRun: true }))
      const checked = Effect.map(check, (last) => void (lines = Option.getOrThrow(last).line))
      const live = dryRun ? checked : Effect.andThen(check, store)
      const closed = dryRun
        ? asImport(() => checked, undefined)
        : asImport((isUnfinished) => Effect.andThen(check, announceClosing(isUnfinished)), store)
      yield* onStore({ ...options, create: !dryRun }, closes ? closed : live)
      yield* printRows(json, [{ collections: stored.length, lines }])
      if (stored.length < collections.length)
        yield* Console.error(`${auditLog} was skipped, because an import never changes the audit log.`)
      if (!dryRun && stored.some(({ name }) => name === permissionsMap)) yield* warnOfOldPermissions("export")
    },
    Effect.catchTag("InputError", ({ message }) => refuse(`${message}. Nothing was changed.`)),
    handleErrors
  )
).pipe(Command.withDescription("Imports a file written by `weft export`"))
