/** Bundles a page of this folder as an application's build would. */
import { fileURLToPath } from "node:url"
import { rolldown } from "rolldown"

export const bundlePage = async (
  page = "page.ts"
): Promise<{ readonly code: string; readonly modules: ReadonlyArray<string> }> => {
  const build = await rolldown({ input: fileURLToPath(new URL(page, import.meta.url)), platform: "browser" })
  const [{ code, modules }] = (await build.generate({ format: "esm", minify: true })).output
  await build.close()
  return { code, modules: Object.keys(modules).filter((id) => modules[id]!.renderedLength > 0) }
}
