import { rmSync } from "node:fs"
import { expect, it, onTestFinished } from "vitest"
import { Running, temporaryDirectory, until } from "./kit.ts"

it.each([
  ["is missing", "no-such-server", [], /did not start .*ENOENT/],
  ["has ended", process.execPath, ["-e", "console.log('bad setting'); process.exit(3)"], /exit code 3\nbad setting/]
])("a wait ends if its server %s, and says why", async (_, program, args, reason) => {
  const directory = temporaryDirectory("until")
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const server = new Running(program, args, directory)
  await expect(until("a response", async () => undefined, Infinity, server)).rejects.toThrow(reason)
})
