/** Which locks the path of a right covers. */
import { expect, it } from "vitest"
import { covers, defaultTree } from "../../src/auth/needs.ts"

it("a right that is built from the name . or .. does not cover the locks of other users", () => {
  const coversAda = (name: string) =>
    covers({ locks: [{ path: `/users/${name}` }] }, { kind: "lock", tree: defaultTree, path: ["users", "ada"] })
  expect(["ada", "bob", ".", "..", "bob/../ada"].filter(coversAda)).toEqual(["ada"])
})
