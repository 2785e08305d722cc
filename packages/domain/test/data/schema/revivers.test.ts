/** A stored Schema is rebuilt with every type and check of Effect's own. */
import * as SchemaRepresentation from "effect/SchemaRepresentation"
import { expect, it } from "vitest"
import { revivers } from "../../../src/data/schema/revivers.ts"

it("the list has every reviver that Effect exports", () => {
  const exported = Object.entries<unknown>(SchemaRepresentation).filter(
    ([, each]) => typeof each === "object" && each !== null && "revive" in each
  )
  const listed = new Set<unknown>(revivers)
  expect(exported.filter(([, each]) => !listed.has(each)).map(([name]) => name)).toEqual([])
  expect(revivers).toHaveLength(exported.length)
})
