/**
 * Backward compatibility: this version must read the data that each release has written, and serve the latest release's
 * client. `record.ts` makes the recordings.
 */
import * as fs from "node:fs"
import { join } from "node:path"
import { Effect } from "effect"
import { describe, expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend } from "@weft/domain/Backend"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import { latest } from "../releases/Release.ts"
import { greet } from "./client.ts"
import { bytesOf, checkRecording, releases } from "./recordings.ts"

it("`weft workflow check` judges the executions of the latest release, and commits nothing", () =>
  run(
    Effect.gen(function* () {
      const folder = yield* directory
      const files: Record<string, string> = JSON.parse(bytesOf(latest.name, "file").toString())
      for (const [name, hex] of Object.entries(files)) fs.writeFileSync(join(folder, name), hex, "hex")
      const read = Backend.use((backend) => backend.read({ keys: [], ranges: [] }))
      const version = Effect.provide(
        Effect.map(read, (it) => it.version),
        FileBackend.layer({ path: join(folder, "store") })
      )
      const before = yield* version
      const weft = runWeft({ WEFT_STORE: `file:${folder}/store` })
      const module = join(import.meta.dirname, "workflow.ts")
      const { exitCode, printed } = yield* Effect.promise(() => weft("workflow", "check", "--module", module))
      expect([exitCode, ...printed.split("\n").slice(0, 3)]).toEqual([
        0,
        "1 would continue, 0 would stall, 0 may stall, 0 would throw, 2 could not be judged",
        "",
        "2 executions of Sync could not be judged: this code does not have its workflow"
      ])
      expect(yield* version).toBe(before)
    })
  ))

describe.each(releases)("recordings of %s", (release) => {
  it.each(["file", "raft", "backup", "export"])("%s", (name) => checkRecording(release, name))
  if (release === latest.name) it("its client is served", () => checkRecording(release, "client"))
  else
    it("its client is told to upgrade", async () => {
      expect(await Effect.runPromise(greet(bytesOf(release, "client")))).toContain("Upgrade Weft on the client")
    })
  withRedis("on Redis", () => it("redis", () => checkRecording(release, "redis")))
  withPostgres("on PostgreSQL", () => it("postgres", () => checkRecording(release, "postgres")))
})
