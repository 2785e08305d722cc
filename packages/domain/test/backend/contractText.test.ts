/** LAWS.md and CAPABILITIES.md in docs/internals must list the laws of the suite by their names. */
import { strict as assert } from "node:assert"
import * as Fs from "node:fs"
import { it } from "vitest"
import { laws } from "../../testing/BackendSuite.ts"
import { syncLaws } from "../../testing/backend/syncLaws.ts"

/** Returns each heading of a page that begins with `marks`, with the items below it. */
const themesOf = (page: string, marks: string): ReadonlyArray<readonly [string, ReadonlyArray<string>]> =>
  Fs.readFileSync(new URL(`../../../../docs/internals/${page}`, import.meta.url), "utf8")
    .split(`\n${marks} `)
    .slice(1)
    .map((section) => [section.split("\n", 1)[0]!, Array.from(section.matchAll(/^- (.*)$/gm), ([, name]) => name!)])

it("the docs list every law by its name, under its theme, and no other", () => {
  const listed = [...themesOf("LAWS.md", "##"), ...themesOf("CAPABILITIES.md", "###")]
  const expected = Object.entries({ ...laws, "synchronous methods": syncLaws }).map(([name, each]) => [
    name,
    each.map((law) => law.name)
  ])
  assert.deepEqual(Object.fromEntries(listed), Object.fromEntries(expected))
})
