/** The settings of VitePress. `scripts/site.ts` copies this folder beside the pages, and adds `sidebar.json`. */
import { readFileSync } from "node:fs"
import { fileURLToPath } from "node:url"

const beside = (path) => fileURLToPath(new URL(path, import.meta.url))

/** The anchor that GitHub gives a heading, so that one link works there and here. */
const slugify = (heading) =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-")

const config = (markdown) => {
  const { fence, text } = markdown.renderer.rules
  markdown.renderer.rules.fence = (tokens, at, ...rest) =>
    tokens[at].info.trim() === "mermaid"
      ? `<Diagram source="${encodeURIComponent(tokens[at].content)}" />`
      : fence(tokens, at, ...rest)
  // Vue would evaluate what follows two braces.
  markdown.renderer.rules.text = (...all) => text(...all).replaceAll("{{", "{<!---->{")
  markdown.renderer.rules.code_inline = (tokens, at) =>
    `<code v-pre>${markdown.utils.escapeHtml(tokens[at].content)}</code>`
}

export default {
  title: "Weft",
  description: "Software transactional memory across processes, typed by Schema, on a store that is a Layer.",
  outDir: beside("../../../../../../../dist/site"),
  head: [["link", { rel: "icon", href: "data:," }]],
  metaChunk: true,
  // The index of the search is one large file, which is loaded when the search opens.
  vite: { build: { chunkSizeWarningLimit: 5000 } },
  // `brokenLinks.ts` checks them, with their anchors.
  ignoreDeadLinks: true,
  markdown: { anchor: { slugify }, attrs: { disable: true }, config },
  themeConfig: {
    nav: [
      { text: "Guide", link: "/guide/", activeMatch: "^/guide/" },
      { text: "Operations", link: "/operations/", activeMatch: "^/operations/" },
      { text: "API reference", link: "/reference/", activeMatch: "^/reference/" },
      { text: "Internals", link: "/internals/ARCHITECTURE", activeMatch: "^/internals/" },
      { text: "Contribute", link: "/CONTRIBUTING" }
    ],
    sidebar: JSON.parse(readFileSync(beside("sidebar.json"), "utf8")),
    outline: [2, 4],
    search: { provider: "local" }
  }
}
