/** Two processes on one store, in memory or in a file. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { type Context, Effect, Layer, type Scope } from "effect"
import { Store } from "@weft/domain"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"

/** A temporary directory, in memory if possible. */
export const directory = Effect.acquireRelease(
  Effect.sync(() => fs.mkdtempSync(path.join(fs.existsSync("/dev/shm") ? "/dev/shm" : os.tmpdir(), "weft-effect-"))),
  (dir) => Effect.sync(() => fs.rmSync(dir, { recursive: true, force: true }))
)

const opened = <E>(backend: () => Layer.Layer<Backend, E>) => Layer.build(Store.layer(backend()))

type Two<S> = Effect.Effect<readonly [Context.Context<S>, Context.Context<S>], unknown, Scope.Scope>

export const stores: Readonly<Record<string, Two<Store>>> = {
  memory: Effect.suspend(() => {
    const backend = MemoryBackend.make()
    const open = opened(() => Layer.succeed(Backend, backend))
    return Effect.all([open, open])
  }),
  file: Effect.flatMap(directory, (dir) => {
    const open = opened(() => FileBackend.layer({ path: path.join(dir, "desk.weft") }))
    return Effect.all([open, open])
  })
}

/** A service in both processes. */
export const inBoth = <S, E>(store: Two<Store>, layer: () => Layer.Layer<S, E, Store>): Two<S> =>
  Effect.flatMap(store, ([a, b]) => {
    const build = (context: Context.Context<Store>) => Effect.provideContext(Layer.build(layer()), context)
    return Effect.all([build(a), build(b)])
  })
