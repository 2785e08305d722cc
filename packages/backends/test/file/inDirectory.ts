/** Tests of a file store in a new directory. Not in `support.ts`, which programs outside of Vitest import, too. */
import * as path from "node:path"
import { it } from "@effect/vitest"
import { Effect } from "effect"
import * as FileBackend from "../../src/FileBackend.ts"
import { client, directory, value } from "./support.ts"

/** A test that gets the path of a store in a new directory. */
export const inDirectory = (name: string, body: (file: string) => Effect.Effect<void, unknown>) =>
  it.live(name, () => Effect.scoped(Effect.flatMap(directory, (dir) => body(path.join(dir, "desk.weft")))))

/** Opens the store, uses it and closes it. */
export const using = <A, E>(
  file: string,
  use: (backend: Effect.Success<ReturnType<typeof FileBackend.make>>) => Effect.Effect<A, E>
) => Effect.scoped(Effect.flatMap(FileBackend.make({ path: file }), use))

/** Writes keys `k0`, `k1` and so on. */
export const fill = (file: string, keys: number) =>
  using(file, (backend) => {
    const request = client(backend).request(
      Array.from({ length: keys }, (_, i) => ({ _tag: "Set" as const, key: `k${i}`, value: value(`v${i}`.repeat(20)) }))
    )
    const now = backend.read({ keys: [], ranges: [] })
    return Effect.flatMap(now, ({ version }) => backend.commit([{ ...request, base: version }]))
  })
