/**
 * The guides quote the code of the billing service (`apps/billing`) correctly, and its browser bundle is as small as
 * they say.
 */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { gzipSync } from "node:zlib"
import { build } from "esbuild"
import { expect, it } from "vitest"
import { root } from "../../scripts/files.ts"

const app = join(root, "apps", "billing")

it.each(["first-service.md", "web.md"])("%s quotes the service as it is", (name) => {
  const guide = readFileSync(join(root, "docs", "guide", name), "utf8")
  const quotes = [...guide.matchAll(/^\/\/ from (\S+)\n(.*?)^```/gms)]
  expect(quotes.length).toBeGreaterThan(0)
  for (const [, path, code] of quotes) expect(readFileSync(join(app, path!), "utf8")).toContain(code)
})

it("the browser bundle has no server code, and stays below 139 kB gzipped without React", async () => {
  const { metafile, outputFiles } = await build({
    entryPoints: [join(app, "web", "main.tsx")],
    external: ["react", "react-dom", "scheduler"],
    bundle: true,
    format: "esm",
    minify: true,
    metafile: true,
    write: false
  })
  const { inputs } = Object.values(metafile.outputs)[0]!
  const heavy = /\/stm\/(commits|engine|memory|reads)\/|\/src\/(serve|auth)\//
  expect(Object.keys(inputs).filter((id) => inputs[id]!.bytesInOutput > 0 && heavy.test(id))).toEqual([])
  expect(gzipSync(outputFiles[0]!.contents).length).toBeLessThan(139_000)
})
