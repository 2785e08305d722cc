/** Runs the site's search on the Markdown, without VitePress. */
import MiniSearch, { type Options } from "minisearch"
import { createRequire } from "node:module"
import type { Source } from "../files.ts"
import { sectionsOf } from "./sections.ts"

const { search } = createRequire(import.meta.url)("./tools/vitepress/search.mjs")
const { options, searchOptions } = search.options.miniSearch

/** Turns off aliases and synonyms. The last term that `processTerm` gives the index is the word's own stem. */
export const ownWordsOnly: Partial<Options> = {
  fields: ["title", "titles", "text"],
  processTerm: (word) => [options.processTerm(word, "text")].flat().at(-1)
}

/** Returns a function from a query to the IDs of the matching sections, best first. */
export const searchOf = (pages: ReadonlyArray<Source>, overrides: Partial<Options> = {}) => {
  const index = new MiniSearch({ ...options, searchOptions, ...overrides })
  // Some pages have a heading twice.
  for (const section of pages.flatMap(sectionsOf)) if (!index.has(section.id)) index.add(section)
  return (query: string): ReadonlyArray<string> => index.search(query).map(({ id }) => id)
}
