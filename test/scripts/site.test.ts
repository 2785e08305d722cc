/** The parts of `npm run site` that decide whether it fails. `npm run check -- site` builds the real site. */
import { expect, it } from "vitest"
import { brokenLinks } from "../../scripts/site/brokenLinks.ts"
import { contentsOf, llmsTxt, unlistedPages } from "../../scripts/site/navigation.ts"
import { pagesOfRepository } from "../../scripts/site/pages.ts"

it("a link to a missing page, section or image is broken, and no other", () => {
  const good = ["./b.html#there", "#here", "/", "../llms.txt", "https://example.org/gone"]
  const bad = ["./c.html", "./b.html#here", "#there", "/guide/"]
  const links = [...good, ...bad].map((target) => `<a class="link" href="${target}">`).join("")
  const files = [
    { path: "index.html", text: `<img src="/gone.png">` },
    { path: "guide/a.html", text: `<h2 id="here">${links}` },
    { path: "guide/b.html", text: `<h2 id="there">` },
    { path: "guide/b.md", text: "" },
    { path: "llms.txt", text: "[b](guide/b.md#there) [c](guide/c.md)" }
  ]
  expect(brokenLinks(files)).toEqual([
    "index.html has a broken link: /gone.png",
    ...bad.map((target) => `guide/a.html has a broken link: ${target}`),
    "llms.txt has a broken link: guide/c.md"
  ])
})

const pages = pagesOfRepository()
const contents = contentsOf(pages)

it("the navigation has every page of the guide and the manual, and an unlisted page is reported", () => {
  const added = ["guide/new.md", "operations/new.md"].map((path) => ({ path, text: "# New" }))
  expect(unlistedPages(contents, [...pages, ...added])).toEqual([
    "docs/guide/new.md is in no list of docs/guide/README.md",
    "docs/operations/new.md is in no list of docs/operations/README.md"
  ])
})

it("Getting started has at most five pages and 5,000 words, and each page leads to the next", () => {
  const path = contents.guide[0]!.items.map(({ link }) => pages.find((page) => `/${page.path}` === link)!)
  expect(path.length).toBeLessThanOrEqual(5)
  expect(path.flatMap(({ text }) => text.split(/\s+/)).length).toBeLessThanOrEqual(5000)
  const next = path.map(({ text }) => `guide/${/\nNext: \[.+?\]\((.+?)\).*\n$/.exec(text)?.[1]}`)
  expect(next.slice(0, -1)).toEqual(path.slice(1).map((page) => page.path))
})

it("llms.txt has the ten rules, and the pages of the guide and the manual", () => {
  const text = llmsTxt(contents, pages)
  expect(text.match(/^\d+\. \*\*/gm)).toHaveLength(10)
  expect(text).toContain("## Getting started\n\n- [Install](guide/install.md)\n")
  expect(text).toContain("- [Deployment](operations/deployment.md)\n")
})
