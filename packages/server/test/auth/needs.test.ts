/** Tests `covers`: which locks the path of a permission allows. */
import { expect, it } from "vitest"
import { covers, defaultTree } from "../../src/auth/needs.ts"

it("a permission whose path has a user name such as . or .. does not cover the locks of other users", () => {
  const coversAda = (name: string) =>
    covers({ locks: [{ path: `/users/${name}` }] }, { kind: "lock", tree: defaultTree, path: ["users", "ada"] })
  expect(["ada", "bob", ".", "..", "bob/../ada"].filter(coversAda)).toEqual(["ada"])
})
