/** The parts of `npm run site` that decide whether it fails. `npm run check:site` builds the real site. */
import { expect, it } from "vitest"
import { brokenLinks } from "../scripts/site/brokenLinks.ts"
import { guideOf, llmsTxt, unlistedPages } from "../scripts/site/navigation.ts"
import { pagesOfRepository } from "../scripts/site/pages.ts"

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
const guide = guideOf(pages)

it("the navigation has every page of the guide, and a new one is missed", () => {
  expect(unlistedPages(guide, [...pages, { path: "guide/new.md", text: "# New" }])).toEqual([
    `docs/guide/new.md is in no group of the section "Guide" in README.md`
  ])
})

it("llms.txt has the ten rules, and the groups of the guide", () => {
  const text = llmsTxt(guide, pages)
  expect(text.match(/^\d+\. \*\*/gm)).toHaveLength(10)
  expect(text.match(/(?<=^## ).*/gm)).toEqual(["Start", "Build", "Jobs", "Run", "Reference", "Optional"])
})
