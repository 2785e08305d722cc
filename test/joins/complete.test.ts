/** Each value in the reports of `api/`, and each operation of a public interface, needs a row or a reason. */
import { expect, it } from "vitest"
import { memberOperations } from "../../scripts/docs/docstrings.ts"
import { sources } from "../../scripts/files.ts"
import { collectionRows } from "./collections.ts"
import { coordinationRows } from "./coordination.ts"
import { others } from "./others.ts"

const files = sources()

const publicNames = files.flatMap(({ path, text }) => {
  const home = /^api\/(\w+)\.txt$/.exec(path)?.[1]
  if (home === undefined) return []
  const values = Array.from(text.matchAll(/(\w+) (\w+) \S*value/g), ([, module, name]) => `${module}.${name}`)
  const members = files
    .filter((file) => file.path.startsWith(`packages/${home}/src/`))
    .flatMap((file) => memberOperations(file, (name) => text.includes(` ${name} type`)))
  return [...values, ...members]
})

it("the law has a row for each public operation", () => {
  const rows = [...collectionRows, ...coordinationRows].map(({ name }) => name)
  const known = [...rows, ...Object.values(others).flatMap((names) => names.trim().split(/\s+/))]
  expect(
    [...new Set(publicNames)].filter((name) => !known.includes(name)),
    "without a row"
  ).toEqual([])
  expect(
    known.filter((name) => !publicNames.includes(name) && !name.startsWith("unstable.")),
    "not public"
  ).toEqual([])
})
