/**
 * Builds the dashboard: an HTML file with its styles, and one script, without anything from outside. A published
 * package contains the results. In the repository, a server builds them when it starts, in about 0.2 s.
 */
import { readFile } from "node:fs/promises"
import { createRequire } from "node:module"
import { fileURLToPath } from "node:url"
import { rolldown } from "rolldown"

const folder = new URL("./", import.meta.url)

const bundleAnew = async (): Promise<{ readonly html: string; readonly script: string }> => {
  const build = await rolldown({
    input: fileURLToPath(new URL("main.tsx", folder)),
    platform: "browser",
    logLevel: "warn"
  })
  const { output } = await build.generate({ format: "esm", minify: true, codeSplitting: false })
  await build.close()
  const styles = [createRequire(import.meta.url).resolve("uplot/dist/uPlot.min.css"), new URL("dashboard.css", folder)]
  const [html, ...texts] = await Promise.all(
    [new URL("index.html", folder), ...styles].map((path) => readFile(path, "utf8"))
  )
  // The browser paints as soon as it has the HTML file, and needs no other one for it.
  return { html: html!.replace("</head>", () => `<style>${texts.join("\n")}</style></head>`), script: output[0].code }
}

let bundled: ReturnType<typeof bundleAnew> | undefined

/** Builds the dashboard once in a process, because tests start many servers in one. */
export const bundle = (): ReturnType<typeof bundleAnew> => (bundled ??= bundleAnew())
