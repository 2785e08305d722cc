/** Splits a page into the sections that the search finds, as VitePress does with its HTML. Pure. */
import type { Source } from "../files.ts"

export interface Section {
  /** The address on the site, such as `/guide/jobs.html#workers`. */
  readonly id: string
  readonly title: string
  /** The headings above it. */
  readonly titles: ReadonlyArray<string>
  readonly text: string
}

/** The same as `slugify` in the settings of VitePress. */
const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-")

export const sectionsOf = ({ path, text }: Source): ReadonlyArray<Section> => {
  if (text.startsWith("---\nsearch: false")) return []
  const page = `/${path}`.replace(/index\.md$/, "").replace(/\.md$/, ".html")
  // A comment in a block of code is no heading, and the target of a link is no text.
  const plain = text.replace(/^```.*?^```/gms, (code) => code.replace(/^#/gm, "")).replace(/\]\([^)]*\)/g, "]")
  const above: Array<string> = []
  return Array.from(plain.matchAll(/^(#+) (.*)\n((?:(?!#+ ).*\n)*)/gm), ([, marks, title, body]) => {
    above.length = marks!.length - 1
    const titles = above.filter(Boolean)
    above.push(title!)
    return { id: `${page}#${anchorOf(title!)}`, title: title!, titles, text: body! }
  })
}
