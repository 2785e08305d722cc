/** The report of public names sees each way in which a module can export a name. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, expect, it } from "vitest"
import { differences, isNamed, modulesOf, reportOf } from "../../scripts/api/report.ts"

const folder = mkdtempSync(join(tmpdir(), "weft-api-"))
afterAll(() => rmSync(folder, { recursive: true }))

const files = {
  "package.json": JSON.stringify({
    name: "p",
    exports: { "./Shop": "./Shop.ts", "./internal/parts": "./parts.ts", "./unstable": "./more.ts" }
  }),
  "parts.ts": "export class Part {}\nexport const size = 1\nexport interface Size {}",
  "more.ts": "export const leaked = 1",
  "Shop.ts": `
    import { size } from "./parts.ts"
    export * from "./more.ts"
    export * as Parts from "./parts.ts"
    export { Part as Item, type Size } from "./parts.ts"
    export const Price = 1
    export type Price = number
    export function open() {}
    const { close, hidden } = { close: 1, hidden: 2 }
    export { close, size }`
}
for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text)
const modules = modulesOf(folder)

it("lists types and values, also those of other files, but no internal or unstable entry", () => {
  expect(reportOf(modules).trimEnd().split("\n")).toEqual([
    "p/Shop Item class",
    "p/Shop Parts module",
    "p/Shop Price type,value",
    "p/Shop Size type",
    "p/Shop close value",
    "p/Shop leaked value",
    "p/Shop open value",
    "p/Shop size value"
  ])
})

it("tells which names came and went", () => {
  expect(differences("a\r\nb\r\n", "b\nc\n")).toEqual(["- a", "+ c"])
})

it("a guide names a module as code, not by the same word in a sentence", () => {
  const texts = ["`Shop`", "Shop.open()", '"p/Shop"', "Shop early.", "the Shop.It is", "p/Shopping"]
  expect(texts.map((text) => isNamed(modules[0]!, text))).toEqual([true, true, true, false, false, false])
})
