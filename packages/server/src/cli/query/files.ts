/** The files of `weft query`: its temporary folders, and the copy that `--to` keeps. */
import { existsSync } from "node:fs"
import * as fs from "node:fs/promises"
import { hostname } from "node:os"
import { dirname, join } from "node:path"
import * as Effect from "effect/Effect"
import { refuse } from "../common.ts"

const orRefuse = <A>(path: string, step: () => Promise<A>) =>
  Effect.catch(Effect.tryPromise(step), ({ cause }) => refuse(`${path} could not be written: ${String(cause)}.`))

const remove = (path: string) => fs.rm(path, { recursive: true, force: true }).catch(() => {})

const hasEnded = (pid: number): boolean => {
  try {
    return !process.kill(pid, 0)
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ESRCH"
  }
}

/**
 * Makes a folder that only its owner may read, until the scope closes. Also removes the folders that killed commands
 * have left.
 */
export const privateFolder = (parent: string) => {
  const prefix = `weft-query-${hostname()}-`
  const make = async () => {
    for (const name of await fs.readdir(parent).catch(() => [])) {
      const pid = name.startsWith(prefix) ? /^(\d+)-\w{6}$/.exec(name.slice(prefix.length))?.[1] : undefined
      if (pid !== undefined && hasEnded(Number(pid))) await remove(join(parent, name))
    }
    return fs.mkdtemp(join(parent, `${prefix}${process.pid}-`))
  }
  return Effect.acquireRelease(orRefuse(parent, make), (folder) => Effect.promise(() => remove(folder)))
}

/** Refuses a path that is in use. It may be the store itself, or a copy to which somebody has added tables. */
const refuseExisting = (path: string) =>
  Effect.suspend(() => {
    // DuckDB would apply the log of an earlier database to the new one.
    const taken = [path, `${path}.wal`].find((file) => existsSync(file))
    return taken ? refuse(`${taken} already exists and is unchanged. Remove it, or choose another name.`) : Effect.void
  })

/**
 * Returns a temporary path next to `path`, and the step that moves the complete file or folder from there to `path`.
 */
export const newFile = Effect.fnUntraced(function* (path: string, isFolder: boolean) {
  yield* refuseExisting(path)
  const partial = join(yield* privateFolder(dirname(path)), "copy")
  if (isFolder) yield* orRefuse(path, () => fs.mkdir(partial))
  const move = () => fs.chmod(partial, isFolder ? 0o700 : 0o600).then(() => fs.rename(partial, path))
  return { isFolder, partial, complete: Effect.andThen(refuseExisting(path), orRefuse(path, move)) }
})
