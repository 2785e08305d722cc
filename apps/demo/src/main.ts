/** `npm start`: loads the program with a compile cache. Its worker processes inherit it, and start twice as fast. */
import { enableCompileCache, flushCompileCache } from "node:module"
import { fileURLToPath } from "node:url"

process.env["NODE_COMPILE_CACHE"] ??= fileURLToPath(new URL("../../../node_modules/.cache/node", import.meta.url))
enableCompileCache()
const { start } = await import("./program.ts")
flushCompileCache()
start()
