/**
 * `npm run search -- "QUESTION" ...`: prints the first three answers of the site's search to each question. It indexes
 * the Markdown, so it needs no build of the site. It leaves out the API reference.
 */
import { pagesOfRepository } from "./site/pages.ts"
import { searchOf } from "./site/searchIndex.ts"

const search = searchOf(pagesOfRepository())

for (const question of process.argv.slice(2)) {
  console.log(question)
  for (const id of search(question).slice(0, 3)) console.log(`  ${id}`)
}
