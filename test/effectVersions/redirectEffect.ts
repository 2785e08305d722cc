/** Preloaded by `--import`, this makes a process take `effect` from the folder in `WEFT_EFFECT_FOLDER`. */
import { registerHooks } from "node:module"
import { join } from "node:path"
import { pathToFileURL } from "node:url"

const parentURL = pathToFileURL(join(process.env["WEFT_EFFECT_FOLDER"]!, "package.json")).href

registerHooks({
  resolve: (name, context, next) => next(name, /^effect(\/|$)/.test(name) ? { ...context, parentURL } : context)
})
