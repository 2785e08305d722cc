/** The navigation of the site. Its groups are those of the section "Guide" in the README. Pure. */
import type { Source } from "../files.ts"

interface Item {
  readonly text: string
  readonly link: string
}

export interface Group {
  readonly text: string
  readonly items: ReadonlyArray<Item>
  readonly collapsed?: boolean
}

const textOf = (pages: ReadonlyArray<Source>, path: string): string =>
  pages.find((page) => page.path === path)?.text ?? ""

/** Reads lines such as `- **Start**: [Title](path) · [Title](path)`. */
export const guideOf = (pages: ReadonlyArray<Source>): ReadonlyArray<Group> => {
  const section = /^## Guide\n([^]*?)^## /m.exec(textOf(pages, "index.md"))?.[1] ?? ""
  return Array.from(section.matchAll(/^- \*\*(.+?)\*\*(.*)/gm), ([, name, links]) => ({
    text: name!,
    items: Array.from(links!.matchAll(/\[(.+?)\]\((.+?)\)/g), ([, text, path]) => ({ text: text!, link: `/${path}` }))
  }))
}

export const unlistedPages = (guide: ReadonlyArray<Group>, pages: ReadonlyArray<Source>): ReadonlyArray<string> => {
  const listed = new Set(guide.flatMap(({ items }) => items.map(({ link }) => link)))
  return pages
    .filter(({ path }) => path.startsWith("guide/") && !listed.has(`/${path}`))
    .map(({ path }) => `docs/${path} is in no group of the section "Guide" in README.md`)
}

const itemsIn = (pages: ReadonlyArray<Source>, folder: string): ReadonlyArray<Item> =>
  pages
    .filter(({ path }) => path.startsWith(folder))
    .map(({ path, text }) => ({ text: /^# (.*)/m.exec(text)?.[1]?.replaceAll("`", "") ?? path, link: `/${path}` }))
    .toSorted((a, b) => a.text.localeCompare(b.text))

/** Returns the sidebars by the start of their pages' paths, as VitePress takes them. */
export const sidebarOf = (guide: ReadonlyArray<Group>, pages: ReadonlyArray<Source>): Record<string, unknown> => {
  const modules = Object.groupBy(itemsIn(pages, "reference/@weft/"), ({ text }) => text.split("/", 2).join("/"))
  return {
    "/": [...guide, { text: "Packages", items: itemsIn(pages, "packages/") }],
    "/internals/": [{ text: "Internals", items: itemsIn(pages, "internals/") }],
    "/reference/": Object.entries(modules).map(([name, items = []]) => ({
      text: name,
      collapsed: name !== "@weft/domain",
      items: items.map(({ link, text }) => ({ link, text: text.replace(`${name}/`, "") }))
    }))
  }
}

/** Returns the file of https://llmstxt.org: what Weft is, the rules that a program must keep, and all pages. */
export const llmsTxt = (guide: ReadonlyArray<Group>, pages: ReadonlyArray<Source>): string => {
  const rules = textOf(pages, "AGENTS.md")
    .replace(/^# .*\n+/, "")
    .replace(/^## [^]*/m, "")
    .trim()
  const more = [
    { text: "API reference", link: "/reference/index.md" },
    { text: "Architecture", link: "/internals/ARCHITECTURE.md" }
  ]
  const lists = [...guide, { text: "Optional", items: more }].map(({ items, text: name }) =>
    [`## ${name}\n`, ...items.map(({ link, text }) => `- [${text}](${link.slice(1)})`)].join("\n")
  )
  return `${["# Weft", `> ${rules}`, ...lists].join("\n\n")}\n`
}
