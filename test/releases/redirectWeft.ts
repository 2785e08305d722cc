/** Preloaded by `--import`, this makes a process take `@weft/*` from the folder in `WEFT_RELEASE_FOLDER`. */
import { registerHooks } from "node:module"
import { join } from "node:path"
import { pathToFileURL } from "node:url"

const parentURL = pathToFileURL(join(process.env["WEFT_RELEASE_FOLDER"]!, "package.json")).href

registerHooks({
  resolve: (name, context, next) => next(name, name.startsWith("@weft/") ? { ...context, parentURL } : context)
})
