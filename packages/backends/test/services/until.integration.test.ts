/** `until` does not wait forever for a test server that has died. */
import { rmSync } from "node:fs"
import { expect, it, onTestFinished } from "vitest"
import { Running, temporaryDirectory, until } from "./kit.ts"

it.each([
  ["is missing", "no-such-server", [], /did not start .*ENOENT/],
  ["has ended", process.execPath, ["-e", "console.log('bad setting'); process.exit(3)"], /exit code 3\nbad setting/]
])("until rejects with the reason if its server %s", async (_, program, args, reason) => {
  const directory = temporaryDirectory("until")
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const server = new Running(program, args, directory)
  await expect(until("a response", async () => undefined, Infinity, server)).rejects.toThrow(reason)
})
