/** A store in a file, and `weft load` for it. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Effect, Layer, Schema } from "effect"
import { expect, onTestFinished } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { DMap, Store } from "@weft/domain"
import { runWeft } from "./runWeft.ts"

export const Member = Schema.Struct({
  name: Schema.String,
  zip: Schema.String,
  balance: Schema.Finite,
  isActive: Schema.Boolean,
  joined: Schema.Date,
  note: Schema.optional(Schema.String)
})

export const members = DMap.make("members", { key: Schema.Int, value: Member })

export const aMember = { name: "", zip: "", balance: 0, isActive: true, joined: new Date(0) }

export const loading = (url?: string) => {
  const folder = mkdtempSync(join(tmpdir(), "weft-load-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  const store = url ?? `file:${join(folder, "store.weft")}`
  const weft = runWeft({ WEFT_STORE: store })
  const on = <A, E>(effect: Effect.Effect<A, E, Store>) =>
    Effect.runPromise(Effect.provide(effect, Store.layer(Backends.layer(store), { reportInterval: 0 })))
  const file = (content: string | Uint8Array, name = "rows") => {
    writeFileSync(join(folder, name), content)
    return join(folder, name)
  }
  const load = async (map: { readonly name: string }, content: string | Uint8Array, ...flags: Array<string>) => {
    const result = await weft("load", map.name, file(content), ...flags)
    return { ...result, errors: result.errors.replaceAll(`${folder}/`, "") }
  }
  return {
    folder,
    store,
    weft,
    on,
    file,
    load,
    /** Makes the store know a map, and leaves it empty. */
    declare: <K, V>(map: DMap.DMap<K, V, Store>, key: K, value: V) =>
      on(Effect.andThen(map.set(key, value), map.remove(key))),
    /** Returns the entries after a load that must succeed. */
    loaded: async <K, V>(map: DMap.DMap<K, V, Store>, content: string, ...flags: Array<string>) => {
      const { errors, exitCode } = await load(map, content, ...flags)
      expect(exitCode, errors).toBe(0)
      return on(map.entries())
    },
    /** Returns the errors of a load that must fail, and change no entry. */
    refused: async <K, V>(map: DMap.DMap<K, V, Store>, content: string | Uint8Array, ...flags: Array<string>) => {
      const before = await on(map.entries())
      const { errors, exitCode } = await load(map, content, ...flags)
      expect(exitCode, errors).toBe(1)
      expect(errors).toMatch(/Nothing was (written|changed)/)
      expect(await on(map.entries())).toEqual(before)
      return errors
    },
    /** Returns the flag for a module. One in a temporary folder can't import Weft, so it gets its exports from the test. */
    module: (map: object, layer: Layer.Layer<never> = Layer.empty) => {
      const name = crypto.randomUUID()
      Object.assign(globalThis, { [name]: { map, layer } })
      onTestFinished(() => void Reflect.deleteProperty(globalThis, name))
      return ["--module", file(`export const { map, layer } = globalThis["${name}"]`, `${name}.mjs`)]
    }
  }
}
