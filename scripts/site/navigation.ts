/** The navigation of the site. Its groups come from the READMEs of docs/guide and docs/operations. Pure. */
import { posix } from "node:path"
import type { Source } from "../files.ts"

interface Item {
  readonly text: string
  readonly link: string
}

interface Group {
  readonly text: string
  readonly items: ReadonlyArray<Item>
  readonly collapsed?: boolean
}

type Contents = Readonly<Record<"guide" | "operations", ReadonlyArray<Group>>>

const textOf = (pages: ReadonlyArray<Source>, path: string): string =>
  pages.find((page) => page.path === path)?.text ?? ""

/** Reads the contents in a folder's README. Each heading begins a group, and each item of a list begins with a link. */
const groupsOf = (pages: ReadonlyArray<Source>, folder: string): ReadonlyArray<Group> =>
  textOf(pages, `${folder}/index.md`)
    .split(/^## /m)
    .slice(1)
    .map((section) => ({
      text: section.split("\n", 1)[0]!,
      items: Array.from(section.matchAll(/^(?:-|\d+\.) \[(.+?)\]\((.+?)\)/gm), ([, text, path]) => ({
        text: text!,
        link: posix.join("/", folder, path!)
      }))
    }))

export const contentsOf = (pages: ReadonlyArray<Source>): Contents => ({
  guide: groupsOf(pages, "guide"),
  operations: groupsOf(pages, "operations")
})

export const unlistedPages = (contents: Contents, pages: ReadonlyArray<Source>): ReadonlyArray<string> =>
  Object.entries(contents).flatMap(([folder, groups]) => {
    const listed = new Set([`/${folder}/index.md`, ...groups.flatMap(({ items }) => items.map(({ link }) => link))])
    return pages
      .filter(({ path }) => path.startsWith(`${folder}/`) && !listed.has(`/${path}`))
      .map(({ path }) => `docs/${path} is in no list of docs/${folder}/README.md`)
  })

const itemsIn = (pages: ReadonlyArray<Source>, folder: string): ReadonlyArray<Item> =>
  pages
    .filter(({ path }) => path.startsWith(folder))
    .map(({ path, text }) => ({ text: /^# (.*)/m.exec(text)?.[1]?.replaceAll("`", "") ?? path, link: `/${path}` }))
    .toSorted((a, b) => a.text.localeCompare(b.text))

/** Returns the sidebars by the start of their pages' paths, as VitePress takes them. */
export const sidebarOf = ({ guide, operations }: Contents, pages: ReadonlyArray<Source>): Record<string, unknown> => {
  const modules = Object.groupBy(itemsIn(pages, "reference/@weft/"), ({ text }) => text.split("/", 2).join("/"))
  return {
    "/": [...guide, { text: "Packages", items: itemsIn(pages, "packages/") }],
    "/operations/": operations,
    "/internals/": [{ text: "Internals", items: itemsIn(pages, "internals/") }],
    "/reference/": Object.entries(modules).map(([name, items = []]) => ({
      text: name,
      collapsed: name !== "@weft/domain",
      items: items.map(({ link, text }) => ({ link, text: text.replace(`${name}/`, "") }))
    }))
  }
}

/** Returns the file of https://llmstxt.org: what Weft is, the rules that a program must keep, and all pages. */
export const llmsTxt = ({ guide, operations }: Contents, pages: ReadonlyArray<Source>): string => {
  const rules = textOf(pages, "AGENTS.md")
    .replace(/^# .*\n+/, "")
    .replace(/^## [^]*/m, "")
    .trim()
  const more = [
    { text: "API reference", link: "/reference/index.md" },
    { text: "Architecture", link: "/internals/ARCHITECTURE.md" }
  ]
  const lists = [...guide, ...operations, { text: "Optional", items: more }].map(({ items, text: name }) =>
    [`## ${name}\n`, ...items.map(({ link, text }) => `- [${text}](${link.slice(1)})`)].join("\n")
  )
  return `${["# Weft", `> ${rules}`, ...lists].join("\n\n")}\n`
}
