/**
 * Finds the terms that comments define, which they do in italics. A word that each file must define again is a wrong
 * name, so only one file may define a term.
 */
import type { Source } from "../files.ts"
import { termsToRename } from "./termsToRename.ts"

/** Each of these words had five meanings or more. No comment may give one a meaning of its own again. */
const overused = /\b(mark|slot|record|round|part)$/

const comment = /\/\*[^]*?\*\/|(?:^|\s)\/\/ .*(?:\n\s*\/\/ .*)*/gm
const italics = /(?<![\w*])\*([a-z](?:[\w' -]*\w)?)\*(?![\w*/])/gi

const proseOf = (comment: string): string => comment.replaceAll(/\n\s*(\*|\/\/) ?/g, " ").replaceAll(/`[^`]*`/g, "")

const singular = (term: string): string => term.replace(/ies$/, "y").replace(/(?<=ss|x|sh|[nt]ch)es$|(?<!s)s$/, "")

const termsOf = ({ text }: Source): ReadonlySet<string> => {
  const prose = Array.from(text.matchAll(comment), ([found]) => proseOf(found)).join("\n")
  return new Set(Array.from(prose.matchAll(italics), ([, term]) => singular(term!.toLowerCase())))
}

/** Returns a line for each term that is defined too often, and for each of `known` that no longer is. */
export const repeatedTerms = (all: ReadonlyArray<Source>, known = termsToRename): ReadonlyArray<string> => {
  const definitions = all
    .filter(({ path }) => /\.tsx?$/.test(path))
    .flatMap((source) => Array.from(termsOf(source), (term) => ({ term, path: source.path })))
  const byTerm = Map.groupBy(definitions, ({ term }) => term)
  const found = [...byTerm].flatMap(([term, files]) => {
    const paths = files.map(({ path }) => path).join(", ")
    if (overused.test(term)) return [`${paths} "${term}" has too many meanings: take a name that needs no definition`]
    if (files.length === 1 || known.includes(term)) return []
    return [`${paths} each define "${term}": take a name that needs no definition, or define it in one file`]
  })
  const renamed = known.filter((term) => (byTerm.get(term)?.length ?? 0) < 2)
  return [...found, ...renamed.map((term) => `scripts/docs/termsToRename.ts can drop "${term}"`)]
}
