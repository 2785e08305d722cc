/** The commands that list values can print more of them than the heap holds. */
import { spawn } from "node:child_process"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { Array, Effect, Schema } from "effect"
import { expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DJobs, DList, DMap, DQueue, Store } from "@weft/domain"
import { run } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

const value = Schema.Struct({ text: Schema.String })
const map = DMap.make("map", { key: Schema.Int, value })
const list = DList.make("list", { value })
const queue = DQueue.make("queue", { value })
const jobs = DJobs.make("jobs", { value })

const count = 400
const numbers = Array.range(0, count - 1)

const fill = Effect.forEach(Array.chunksOf(numbers, 20), (keys) => {
  const items = keys.map((i) => ({ text: `#${i}#`.padEnd(400_000, "x") }))
  const added = jobs.addMany(items.map((item) => ({ value: item })))
  const calls = [map.setMany(Array.zip(keys, items)), list.appendAll(items), queue.offerAll(items), added]
  return Effect.all(calls, { discard: true })
})

/** Returns the number in each line that the command prints, and "header" for a line without one. */
const printed = async (path: string, command: string) => {
  const weft = join(import.meta.dirname, "../../src/weft.ts")
  const args = [weft, ...command.split(" "), "--limit", `${count}`, "--store", `file:${path}`]
  const { stdout } = spawn(process.execPath, ["--max-old-space-size=150", ...args], {
    stdio: ["ignore", "pipe", "ignore"]
  })
  const found: Array<number | string> = []
  for await (const line of createInterface(stdout)) found.push(JSON.parse(/#(\d+)#/.exec(line)?.[1] ?? '"header"'))
  return found
}

it("prints 160 MB with a heap of 150 MB", { timeout: 180_000 }, () =>
  run(
    Effect.gen(function* () {
      const path = join(yield* directory, "large.weft")
      yield* Effect.provide(fill, Store.layer(FileBackend.layer({ path })))
      const expected = {
        "range map": ["header", ...numbers],
        "range list --reverse --json": numbers.toReversed(),
        "find map xx --json": numbers,
        "queue list queue --json": numbers,
        "job list jobs --state waiting --json": numbers
      }
      for (const [command, lines] of Object.entries(expected))
        expect.soft(yield* Effect.promise(() => printed(path, command)), command).toEqual(lines)
    })
  )
)
