/**
 * The quick tests (`npm test`) need only Node: they can't use a program that happens to be installed on this machine.
 */
import { spawnSync } from "node:child_process"
import { expect, it } from "vitest"
import { Running, withoutStrace } from "./kit.ts"

it("a quick test finds no program on the PATH", () => expect(spawnSync("ls").error).toMatchObject({ code: "ENOENT" }))

it("a quick test can't start a server, or skip itself for lack of one", () => {
  expect(() => new Running("redis-server", [], "unused")).toThrow("NAME.integration.test.ts")
  expect(withoutStrace).toThrow("NAME.integration.test.ts")
})
