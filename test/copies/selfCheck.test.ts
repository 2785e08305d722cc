/**
 * No store or client opens if Effect has renamed a field that Weft uses. Each case evaluates one bundle of Weft and
 * Effect in a new realm, after it has renamed the field in Effect's modules.
 */
import { globSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { runInNewContext } from "node:vm"
import { build, transformSync } from "esbuild"
import { expect, it } from "vitest"
import { effectVersion } from "../../packages/domain/src/backend/errors.ts"
import { probes } from "../../packages/domain/src/stm/interop/selfCheck.ts"

const root = join(import.meta.dirname, "../..")
const read = (path: string) => readFileSync(join(root, path), "utf8")
const fields = Object.keys(probes)

const contents = `
  import * as Cause from "effect/Cause"
  import * as Effect from "effect/Effect"
  import * as Layer from "effect/Layer"
  import * as Scheduler from "effect/Scheduler"
  import { Store } from "@weft/domain"
  import { checkEffect } from "@weft/domain/unstable"
  import { make as connect } from "./packages/server/src/client/Remote.ts"

  // This scheduler pauses a fiber after each few steps.
  const openWith = (open) =>
    Effect.scoped(open).pipe(
      Effect.matchCause({ onSuccess: () => "opened", onFailure: (cause) => Cause.squash(cause).message }),
      Effect.provideService(Scheduler.MaxOpsBeforeYield, 5),
      Effect.runPromise
    )
  Promise.all([Layer.build(Store.layerMemory), checkEffect, connect()].map(openWith)).then(report)`

const { outputFiles } = await build({ stdin: { contents, resolveDir: root }, bundle: true, write: false })
/** esbuild puts the path of each module into a comment before it. */
const modules = outputFiles[0]!.text.split(/^(?= {2}\/\/ (?:node_modules|packages|<stdin>))/m)

/** Returns how a store in memory, a backend and a client have ended. The realm's `setTimeout` never fires. */
const open = async (code: string): Promise<Array<string>> => {
  const never = () => 0
  const timers = { setTimeout: never, clearTimeout: never, setImmediate, clearImmediate, queueMicrotask }
  const realm = { ...timers, AbortController, crypto, performance, TextDecoder, TextEncoder, URL }
  return [...(await new Promise<Array<string>>((report) => runInNewContext(code, { ...realm, report })))]
}

it.each(fields)("nothing opens if Effect has renamed %s, and the error names the version to install", async (field) => {
  const name = new RegExp(`(?<!Symbol\\.)\\b${field}\\b`, "g")
  const renamed = modules.map((text) =>
    text.startsWith("  // node_modules") ? text.replace(name, `${field}$$`) : text
  )
  const error: unknown = expect.stringMatching(`UnsupportedEffect.*\\b${field}\\b.*Install effect ${effectVersion},`)
  expect(await open(renamed.join(""))).toEqual([error, error, error])
})

it("a store opens in a minified bundle without Node's modules, under fake timers and a busy scheduler", async () => {
  const { code } = transformSync(modules.join(""), { minify: true })
  expect((await open(code)).slice(0, 2)).toEqual(["opened", "opened"])
})

it("DEPENDENCIES.md lists the fields that are checked", () => {
  const [, table] = /### The self-check\n(.*?)\n#/s.exec(read("docs/internals/DEPENDENCIES.md"))!
  expect([...table!.matchAll(/^\| `(\w+)` \|/gm)].map(([, field]) => field)).toEqual(fields)
})

it("each package requires the minor of Effect that the error names", () => {
  for (const path of globSync("{.,packages/*}/package.json", { cwd: root })) {
    const peers = Object.entries<string>(JSON.parse(read(path)).peerDependencies)
    const ranges = peers
      .filter(([name]) => /^(effect|@effect\/(platform-node|sql-pg))$/.test(name))
      .map(([, range]) => range)
    expect(new Set(ranges), path).toEqual(new Set([`~${effectVersion}`]))
  }
})
