/** `@weft/backends` loads lazily: a program loads only the modules of the store that it opens. */
import { execFileSync } from "node:child_process"
import { assert, it } from "@effect/vitest"

/** Prints the URL of each module that it loads. The store refuses the empty path, so no file is created. */
const program = `import { registerHooks } from "node:module"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
registerHooks({ load: (url, context, next) => (console.log(url), next(url, context)) })
const { FileBackend } = await import("@weft/backends")
const layer = FileBackend.layer({ path: "" })
console.log("(opens)")
await Effect.runPromiseExit(Effect.scoped(Layer.build(layer)))`

const storesIn = (modules: string) =>
  modules.match(/\/(FileStore|PostgresStore|CephStore|RaftNode|redis\/Server)\.ts$/gm) ?? []

it("importing the package loads no store, and opening a file loads only that store", () => {
  const options = { cwd: import.meta.dirname, encoding: "utf8" } as const
  const printed = execFileSync(process.execPath, ["--no-warnings", "--input-type=module", "--eval", program], options)
  assert.deepStrictEqual(printed.split("(opens)").map(storesIn), [[], ["/FileStore.ts"]])
})
