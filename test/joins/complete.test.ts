/**
 * Checks that `law.test.ts` (how operations behave inside a transaction) covers the whole public API. Each value in the
 * API reports of `api/`, and each operation of a public interface, needs a row in its tables, or an exemption in
 * `others.ts`.
 */
import { basename } from "node:path"
import { expect, it } from "vitest"
import { publicModules } from "../../scripts/api/modules.ts"
import { namesOf, readReport } from "../../scripts/api/report.ts"
import { memberOperations } from "../../scripts/docs/docstrings.ts"
import { sources } from "../../scripts/files.ts"
import { collectionRows } from "./collections.ts"
import { coordinationRows } from "./coordination.ts"
import { others } from "./others.ts"

const files = sources()

const modulesByHome = Map.groupBy(publicModules(), ({ home }) => home)

const publicNames = [...modulesByHome].flatMap(([home, modules]) => {
  const report = readReport(home)
  const names = modules.flatMap(({ path }) =>
    namesOf(path, report).map((each) => ({ ...each, module: basename(path) }))
  )
  const values = names.filter(({ isValue }) => isValue).map(({ module, name }) => `${module}.${name}`)
  const members = files
    .filter((file) => file.path.startsWith(`packages/${home}/src/`))
    .flatMap((file) => memberOperations(file, (wanted) => names.some(({ name }) => name === wanted)))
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
