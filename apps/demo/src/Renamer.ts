/**
 * Moves directories while workers index them. It takes write locks on the old and the new path, so that no worker reads
 * a file while its path changes. Under the locks it moves the directory and its entries in the index.
 */
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Path from "effect/Path"
import * as Schema from "effect/Schema"
import * as Concordance from "./Concordance.ts"
import * as Corpus from "./Corpus.ts"
import type { Draw } from "./draw.ts"
import { tree } from "./Batches.ts"

/** Largest directory that is moved, in files. All their index entries must be rewritten. */
export const MAX_MOVED_FILES = 64

/** Maximum delay of a move after the last batches were distributed, in milliseconds. */
const DELAY_MILLIS = 60

export class NothingToMove extends Schema.TaggedError<NothingToMove>()("NothingToMove", { message: Schema.String }) {}

/** All directories that contain files, with the number of files in each. */
const directories = (paths: ReadonlyArray<string>): ReadonlyMap<string, number> => {
  const counts = new Map<string, number>()
  for (const path of paths) {
    for (let end = path.lastIndexOf("/"); end > 0; end = path.lastIndexOf("/", end - 1)) {
      const at = path.slice(0, end)
      counts.set(at, (counts.get(at) ?? 0) + 1)
    }
  }
  return counts
}

const parentOf = (path: string): string => path.slice(0, Math.max(0, path.lastIndexOf("/")))

const isWithin = (path: string, directory: string): boolean => path === directory || path.startsWith(`${directory}/`)

export class Renamer {
  renames = 0
  private readonly root: string
  private readonly starts: ReadonlyArray<string>
  private readonly draw: Draw

  constructor(root: string, starts: ReadonlyArray<string>, draw: Draw) {
    this.root = root
    this.starts = starts
    this.draw = draw
  }

  /** Moves one directory. Returns the paths that must be checked again. */
  readonly move = Effect.fn("Renamer.move")({ self: this }, function* (this: Renamer) {
    const fs = yield* FileSystem.FileSystem
    const path = yield* Path.Path
    yield* Effect.sleep(this.draw(DELAY_MILLIS))
    const { from, to } = yield* this.choose()
    const move = Effect.gen({ self: this }, function* () {
      yield* fs.rename(path.join(this.root, from), path.join(this.root, to))
      const left: Array<string> = []
      const found: Array<string> = []
      for (const { path: now } of (yield* Corpus.list(this.root, [to])).files) {
        const before = from + now.slice(to.length)
        // Files that are not indexed yet are in a batch under their old path. Return their new path for another batch.
        if (yield* Concordance.move(before, now)) continue
        left.push(before)
        found.push(now)
      }
      this.renames += 1
      return [...left, ...found]
    })
    return yield* tree.write(from, to).withLock(move)
  })

  private readonly choose = Effect.fnUntraced({ self: this }, function* (this: Renamer) {
    const counts = directories((yield* Corpus.list(this.root, this.starts)).files.map(({ path }) => path))
    const isMovable = ([at, files]: readonly [string, number]) =>
      files <= MAX_MOVED_FILES && !this.starts.includes(at) && !this.starts.some((start) => isWithin(start, at))
    const movable = [...counts].filter(isMovable).map(([at]) => at)
    const from = movable[this.draw(movable.length)]
    if (from === undefined) {
      const message = `there is no directory of 1 to ${MAX_MOVED_FILES} files to move: use a directory with subdirectories`
      return yield* new NothingToMove({ message })
    }
    const parents = [parentOf(from), ...counts.keys()].filter((at) => !isWithin(at, from))
    const parent = parents[this.draw(parents.length)]!
    const name = `moved-${this.renames + 1}`
    return { from, to: parent === "" ? name : `${parent}/${name}` }
  })
}
