/** A quick test can't come to depend on a program that this machine happens to have. */
import { spawnSync } from "node:child_process"
import { expect, it } from "vitest"
import { Running, withoutStrace } from "./kit.ts"

it("finds no program on the path", () => expect(spawnSync("ls").error).toMatchObject({ code: "ENOENT" }))

it("can't start a server, or skip itself for lack of one", () => {
  expect(() => new Running("redis-server", [], "unused")).toThrow("NAME.integration.test.ts")
  expect(withoutStrace).toThrow("NAME.integration.test.ts")
})
