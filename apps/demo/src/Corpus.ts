/**
 * Finds the files of a directory and reads them, each completely or not at all. A file that cannot be indexed is no
 * error: it is returned with a reason.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Option from "effect/Option"
import * as Path from "effect/Path"
import type { PlatformError } from "effect/PlatformError"

/** Largest file in bytes. Larger ones are skipped, because people do not write texts of this size. */
export const MAX_FILE_BYTES = 4 * 1024 * 1024

/** Maximum number of files. */
export const MAX_FILES = 100_000

/** Maximum depth of directories. Also ends the search if a file system contains itself. */
export const MAX_DEPTH = 64

/** Files whose status is read concurrently. */
const LOOKS_AT_ONCE = 16

/**
 * If a file was changed less than this time before it was read, another change may leave the same modification time,
 * because file systems store it coarsely. Its stamp is then not kept, and the next run reads the file again.
 */
const RACY_MILLIS = 2_000

/** Folders that are not searched. */
const skippedFolders = new Set(["node_modules", ".git", "dist"])

/** Why a file is not in the index. */
export type Reason =
  | "unreadable"
  | "gone"
  | "binary"
  | "changed while it was read"
  | "too large"
  | "no regular file"
  | "too deep"
  | "too many files"
  | "its workers died"

/** A skipped file, and why. */
export interface Skipped {
  readonly path: string
  readonly reason: Reason
}

/**
 * Identifies a state of a file without reading it: size, modification time, creation time and inode number. The times
 * alone are not enough, because package managers give all files the same ones. Empty if unknown.
 */
export type Stamp = string

/** A file that was found. */
export interface Listed {
  readonly path: string
  readonly stamp: Stamp
  readonly bytes: number
}

export interface Listing {
  /** Paths relative to the root, with forward slashes, in byte order. */
  readonly files: ReadonlyArray<Listed>
  readonly skipped: ReadonlyArray<Skipped>
}

/** The result of reading a file: its text, or a reason. `reason` "gone": the file no longer exists. */
export interface Read {
  readonly stamp: Stamp
  readonly text?: string
  readonly reason?: Reason
}

const reasonOf = (error: PlatformError): Reason => (error.reason._tag === "NotFound" ? "gone" : "unreadable")

const inOrder = (a: string, b: string): number => (a < b ? -1 : a > b ? 1 : 0)

/** The stamp must be the same before and after reading. Otherwise the file changed in between. */
const stampOf = (info: FileSystem.File.Info): Stamp =>
  [
    Number(info.size),
    Option.getOrUndefined(info.mtime)?.getTime(),
    Option.getOrUndefined(info.birthtime)?.getTime(),
    Option.getOrUndefined(info.ino)
  ].join(" ")

/** Finds the files under `root/at` for each of `starts`. Does not follow links. An unreadable folder is skipped. */
const walk = Effect.fn("Corpus.walk")(function* (
  root: string,
  starts: ReadonlyArray<string>,
  skip: (at: string, reason: Reason) => void
) {
  const fs = yield* FileSystem.FileSystem
  const path = yield* Path.Path
  const paths: Array<string> = []
  const into = (at: string, depth: number): Effect.Effect<void> =>
    Effect.gen(function* () {
      if (depth > MAX_DEPTH) return skip(at, "too deep")
      const entries = yield* fs.readDirectoryEntries(path.join(root, at))
      for (const { name, type } of entries.toSorted((a, b) => inOrder(a.name, b.name))) {
        const below = at === "" ? name : `${at}/${name}`
        if (type === "Directory") {
          if (!skippedFolders.has(name)) yield* into(below, depth + 1)
        } else if (type !== "File") skip(below, "no regular file")
        else if (paths.length >= MAX_FILES) skip(below, "too many files")
        else paths.push(below)
      }
    }).pipe(Effect.catch((error) => Effect.sync(() => skip(at, reasonOf(error)))))

  for (const start of starts) {
    const info = yield* Effect.result(fs.stat(path.join(root, start)))
    if (info._tag === "Failure") skip(start, reasonOf(info.failure))
    else if (info.success.type === "File") paths.push(start)
    else if (info.success.type === "Directory") yield* into(start, 0)
    else skip(start, "no regular file")
  }
  return paths
})

/**
 * Lists the files under `root/at` for each of `starts`, with their stamps, without reading them. A start that does not
 * exist is skipped, so check it first if you need it. Files deleted during the search are omitted.
 */
export const list = Effect.fn("Corpus.list")(function* (root: string, starts: ReadonlyArray<string>) {
  const fs = yield* FileSystem.FileSystem
  const path = yield* Path.Path
  const skipped: Array<Skipped> = []
  const skip = (at: string, reason: Reason): void => void skipped.push({ path: at === "" ? "." : at, reason })
  const paths = [...new Set(yield* walk(root, starts, skip))].toSorted(inOrder)
  const files: Array<Listed> = []
  const look = (at: string) =>
    Effect.match(fs.stat(path.join(root, at)), {
      onSuccess: (info) => void files.push({ path: at, stamp: stampOf(info), bytes: Number(info.size) }),
      onFailure: (error) => (reasonOf(error) === "gone" ? undefined : skip(at, "unreadable"))
    })
  yield* Effect.forEach(paths, look, { concurrency: LOOKS_AT_ONCE, discard: true })
  const listing: Listing = { files: files.toSorted((a, b) => inOrder(a.path, b.path)), skipped }
  return listing
})

/** Decodes valid UTF-8 without zero bytes. Everything else is not text. */
const decode = (bytes: Uint8Array): string | undefined => {
  if (bytes.includes(0)) return undefined
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes)
  } catch {
    return undefined
  }
}

/** Reads one file as text, or returns why it is not text. Checks the stamp before and after. */
export const read = Effect.fn("Corpus.read")(
  function* (root: string, at: string) {
    const fs = yield* FileSystem.FileSystem
    const path = (yield* Path.Path).join(root, at)
    const before = yield* fs.stat(path)
    const skipped = (reason: Reason, stamp: Stamp): Read => ({ reason, stamp })
    const stamp = stampOf(before)
    if (before.type !== "File") return skipped("no regular file", "")
    if (Number(before.size) > MAX_FILE_BYTES) return skipped("too large", stamp)
    const bytes = yield* fs.readFile(path)
    const after = yield* fs.stat(path)
    if (stamp !== stampOf(after) || bytes.length !== Number(after.size)) return skipped("changed while it was read", "")
    const changed = Option.getOrUndefined(after.mtime)?.getTime()
    const isRacy = changed === undefined || changed > (yield* Clock.currentTimeMillis) - RACY_MILLIS
    const kept = isRacy ? "" : stamp
    const text = decode(bytes)
    return text === undefined ? skipped("binary", kept) : ({ text, stamp: kept } satisfies Read)
  },
  (effect) => Effect.catch(effect, (error) => Effect.succeed<Read>({ reason: reasonOf(error), stamp: "" }))
)
