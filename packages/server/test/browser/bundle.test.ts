/** Checks the size and the contents of the bundle of a typical browser client (`page.ts`). */
import { join } from "node:path"
import { gzipSync } from "node:zlib"
import { build } from "esbuild"
import { expect, it } from "vitest"
import { bundlePage } from "./bundle.ts"

/** The limit holds for any bundler. */
const maxGzippedBytes = 155_000

const heavy = /\/stm\/(commits|engine|memory|reads)\/|\/core\/machine\/|\/src\/(serve|auth)\/|\/SchemaBinary\./

it("a typical bundle has nothing of the engine or the server, and stays below 155 kB", async () => {
  const { code, modules } = await bundlePage()
  expect(modules.filter((id) => heavy.test(id) || /\/workflow\.ts$|\/workflow\/\w+\.js$/.test(id))).toEqual([])
  expect(gzipSync(code).length).toBeLessThan(maxGzippedBytes)
})

it("a page with a workflow has no engine either, and stays below the same limit", async () => {
  const { code, modules } = await bundlePage("orderPage.ts")
  expect(modules.filter((id) => heavy.test(id) || /\/work\/workflows\/|\/WorkflowEngine\./.test(id))).toEqual([])
  expect(gzipSync(code).length).toBeLessThan(maxGzippedBytes)
})

it("esbuild's bundle, which is about 4 kB larger, also stays below 155 kB", async () => {
  const entryPoints = [join(import.meta.dirname, "page.ts")]
  const { outputFiles } = await build({ entryPoints, bundle: true, format: "esm", minify: true, write: false })
  expect(gzipSync(outputFiles[0]!.contents).length).toBeLessThan(maxGzippedBytes)
})

it("a browser bundle can import the main entry, although its Client needs Node", async () => {
  const stdin = { contents: `export { Api } from "@weft/server"`, resolveDir: import.meta.dirname }
  const { errors } = await build({ stdin, bundle: true, platform: "browser", write: false, logLevel: "silent" })
  expect(errors).toEqual([])
})
