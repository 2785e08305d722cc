/**
 * `npm run search -- "QUESTION" ...`: prints the first three answers of the site's search to each question. It indexes
 * the Markdown, so it needs no build of the site. It leaves out the API reference.
 */
import { createRequire } from "node:module"
import { join } from "node:path"
import { installPackagesOf } from "./programs.ts"
import { pagesOfRepository } from "./site/pages.ts"
import { tools } from "./site/runTool.ts"
import { sectionsOf } from "./site/sections.ts"

installPackagesOf(tools)
const fromTools = createRequire(join(tools, "package.json"))
const MiniSearch = fromTools("minisearch")
const { options, searchOptions } = fromTools("./vitepress/search.mjs").search.options.miniSearch

const index = new MiniSearch({ ...options, searchOptions })
// Some pages have a heading twice.
for (const section of pagesOfRepository().flatMap(sectionsOf)) if (!index.has(section.id)) index.add(section)

for (const question of process.argv.slice(2)) {
  console.log(question)
  for (const { id } of index.search(question).slice(0, 3)) console.log(`  ${id}`)
}
