/** The size of a typical page. */
import { gzipSync } from "node:zlib"
import { expect, it } from "vitest"
import { bundlePage } from "./bundle.ts"

/** The guide promises 100 kB with any bundler. The output of esbuild is about 4 kB larger than this one. */
const maxGzippedBytes = 95_000

it("a typical page has nothing of the engine or the server, and stays below 100 kB", async () => {
  const { code, modules } = await bundlePage()
  const heavy = /\/transaction\/engine\/|\/core\/machine\/|\/src\/(serve|auth)\/|\/SchemaBinary\./
  expect(modules.filter((id) => heavy.test(id))).toEqual([])
  expect(gzipSync(code).length).toBeLessThan(maxGzippedBytes)
})
