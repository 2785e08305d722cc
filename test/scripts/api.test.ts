/** The reports in `api/` show what users can import, with its members. */
import { expect, it } from "vitest"
import { publicModules } from "../../scripts/api/modules.ts"
import { isNamed, namesOf, readReport } from "../../scripts/api/report.ts"

const report = readReport("domain")
const names = namesOf("@weft/domain/DRef", report)

it("lists the types and values of a module", () => {
  expect(names).toContainEqual({ name: "make", isValue: true })
  expect(names).toContainEqual({ name: "DRef", isValue: false })
})

it("leaves out internal and unstable entries", () => {
  const paths = publicModules().map(({ path }) => path)
  expect(paths).toContain("@weft/domain/DRef")
  expect(paths.filter((path) => /internal|unstable/.test(path))).toEqual([])
})

it("a store shows its capabilities, and not its engine", () => {
  const members = /^interface StoreShape {([^}]*)}/m.exec(report)![1]!
  expect(members.match(/\w+(?=:)/g)).toEqual(["capabilities"])
})

it("a guide names a module as code, not by the same word in a sentence", () => {
  const texts = ["`Shop`", "Shop.make()", '"p/Shop"', "Shop early.", "the Shop.It is", "p/Shopping"]
  expect(texts.map((text) => isNamed("p/Shop", names, text))).toEqual([true, true, true, false, false, false])
})
