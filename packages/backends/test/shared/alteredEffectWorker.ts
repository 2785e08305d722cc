/**
 * A process that replaces a string in the source of Effect's `SchemaBinary` while loading it, then opens a store. Prints
 * how that ended, as JSON. Arguments: the path of a file store, the string, its replacement.
 */
import { registerHooks } from "node:module"

const [path, from, to] = process.argv.slice(2) as [string, string, string]

registerHooks({
  load: (url, context, next) => {
    const loaded = next(url, context)
    if (!url.endsWith("/encoding/SchemaBinary.js")) return loaded
    const source = typeof loaded.source === "string" ? loaded.source : new TextDecoder().decode(loaded.source)
    if (!source.includes(from)) throw new Error(`SchemaBinary.js no longer contains ${from}`)
    return { ...loaded, source: source.replace(from, to) }
  }
})

const Effect = await import("effect/Effect")
const FileBackend = await import("../../src/FileBackend.ts")

const open = Effect.match(Effect.scoped(FileBackend.make({ path })), {
  onSuccess: () => ({ tag: "opened" }),
  onFailure: ({ reason }) => ({ tag: reason._tag, message: reason.message })
})
console.log(JSON.stringify(await Effect.runPromise(open)))
