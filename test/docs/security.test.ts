/** Each security guarantee names tests that exist. */
import { readFileSync } from "node:fs"
import { expect, it } from "vitest"

const page = new URL("../../docs/internals/GUARANTEES-SECURITY.md", import.meta.url)
const lines = readFileSync(page, "utf8").split("\n")
const rows = lines.filter((line) => line.startsWith("|") && !/^\| (guarantee|---) \|/.test(line))

it("the page has security guarantees", () => expect(rows.length).toBeGreaterThan(10))

it.each(rows.map((row) => row.split(" | ")))("a test exists for %s", (_, tests = "") => {
  const links = Array.from(tests.matchAll(/\[([^\]]+)\]\(([^)]+\.test\.ts)\)/g))
  expect(links).not.toEqual([])
  for (const [, title = "", file = ""] of links) {
    const source = readFileSync(new URL(file, page), "utf8")
    // A link has the title of a test, or its beginning.
    const titles = Array.from(
      source.matchAll(/(?:\b(?:it|describe)[\w.]*|\))\(\s*(["`'])(.*?)\1/g),
      (found) => found[2]!
    )
    expect(
      titles.filter((each) => each.startsWith(title)),
      `"${title}" in ${file}`
    ).not.toEqual([])
  }
})
