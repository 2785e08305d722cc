/** `revivers` covers all of Effect's built-in types and checks, so a stored Schema that uses them can be rebuilt. */
import * as SchemaRepresentation from "effect/SchemaRepresentation"
import { expect, it } from "vitest"
import { revivers } from "../../../src/data/schema/newer/revivers.ts"

it("the list has every reviver that Effect exports", () => {
  const exported = Object.entries<unknown>(SchemaRepresentation).filter(
    ([, each]) => typeof each === "object" && each !== null && "revive" in each
  )
  const listed = new Set<unknown>(revivers)
  expect(exported.filter(([, each]) => !listed.has(each)).map(([name]) => name)).toEqual([])
  expect(revivers).toHaveLength(exported.length)
})
