/** The guide lists each edit by which an old release loses a new field without an error. */
import { readFileSync } from "node:fs"
import { expect, it } from "vitest"
import { edits } from "../newFields/edits.ts"

it("the guide has a row for each silent loss", () => {
  const guide = readFileSync(new URL("../../docs/guide/changing-your-data.md", import.meta.url), "utf8")
  const rows = guide.split("\n").filter((line) => line.startsWith("|"))
  for (const { inGuide, name } of edits.filter(({ local, typed }) => [local, typed].includes("lost")))
    expect(rows, name).toContainEqual(expect.stringContaining(inGuide!))
})
