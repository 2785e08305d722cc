/** The size of a typical page. */
import { gzipSync } from "node:zlib"
import { build } from "esbuild"
import { expect, it } from "vitest"
import { bundlePage } from "./bundle.ts"

/** The guide promises 110 kB with any bundler. The output of esbuild is about 4 kB larger than this one. */
const maxGzippedBytes = 105_000

it("a typical page has nothing of the engine or the server, and stays below 110 kB", async () => {
  const { code, modules } = await bundlePage()
  const heavy = /\/transaction\/engine\/|\/core\/machine\/|\/src\/(serve|auth)\/|\/SchemaBinary\./
  expect(modules.filter((id) => heavy.test(id))).toEqual([])
  expect(gzipSync(code).length).toBeLessThan(maxGzippedBytes)
})

it("a page can import the main entry, although its Client needs Node", async () => {
  const stdin = { contents: `export { Api } from "@weft/server"`, resolveDir: import.meta.dirname }
  const { errors } = await build({ stdin, bundle: true, platform: "browser", write: false, logLevel: "silent" })
  expect(errors).toEqual([])
})
