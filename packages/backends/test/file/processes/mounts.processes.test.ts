/**
 * Tests a store's file apart from its sidecar files, such as the write-ahead log: after a move, and as a mount point.
 */
import { spawnSync } from "node:child_process"
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { memoryDirectory } from "../support.ts"

/**
 * Runs a script in a new directory, and checks what it prints. `count FILE` increments a counter in that store, and
 * prints it.
 */
const script = (name: string, shell: ReadonlyArray<string>, text: string, printed: RegExp) =>
  it.live(name, () =>
    Effect.map(memoryDirectory, (cwd) => {
      const count = `count() { "${process.execPath}" "${path.join(import.meta.dirname, "countWorker.ts")}" "file:$1"; }`
      const run = spawnSync(shell[0]!, [...shell.slice(1), "-ec", `${count}; ${text}`], { cwd, encoding: "utf8" })
      assert.match(run.stdout, printed, run.stderr)
    }).pipe(Effect.scoped)
  )

script("a program that never closes its store leaves one complete file", ["sh"], "count a; mv a b; count b", /^1\n2\n$/)

// A container usually forbids mounts, also where all services are required.
describe.runIf(spawnSync("unshare", ["-rm", "true"]).status === 0)("mounts", () => {
  const shell = ["unshare", "-rm", "sh"]
  script(
    "a mounted file is refused, except with a rollback journal, and its mounted folder works",
    shell,
    `mkdir host app; touch host/a "ä b"; mount --bind host/a "ä b"; ln -s "ä b" link; mount --bind host app
     count link; count "link?journal=rollback"; count app/a`,
    /ä b is a mount point.*\n1\n2\n$/
  )
  script(
    "a store on an overlay file system keeps the data of the lower layer",
    shell,
    `mkdir low up work app; mount -t tmpfs none low; count low/a
     mount -t overlay none -o lowerdir=low,upperdir=up,workdir=work app; count app/a`,
    /^1\n2\n$/
  )
})
