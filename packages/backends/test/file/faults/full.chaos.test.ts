/**
 * A disk that is really full: a file system of 1 MiB in memory, mounted for this process only (needs Linux and
 * permission to mount). The store rejects whole commits, still serves reads, and works again when there is space.
 */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { directory } from "../support.ts"
import { validate, runProgram, workerArguments } from "./faults.ts"
import { describeUnless } from "../../services/describeUnless.ts"

const unshare = ["--mount", "--map-root-user"]
const mount = "mount -t tmpfs -o size=1m none"
const canMount =
  os.platform() === "linux" && spawnSync("unshare", [...unshare, "sh", "-c", `${mount} /tmp`]).status === 0

const commits = 120

describeUnless(canMount ? undefined : "this user may not mount a file system", "a full disk", () => {
  for (const journal of ["wal", "rollback"] as const) {
    it.live(`rejects whole commits, and works again when there is space: ${journal}`, () =>
      Effect.scoped(
        Effect.gen(function* () {
          const dir = yield* directory
          const [disk, saved] = [path.join(dir, "disk"), path.join(dir, "saved")]
          for (const made of [disk, saved]) fs.mkdirSync(made)
          const [, program, ...rest] = workerArguments(path.join(disk, "desk.weft"), journal, commits)
          const args = [process.execPath, program, ...rest, path.join(disk, "pad")].map((arg) => `'${arg}'`).join(" ")
          // The file system disappears with its last process, so the store is copied out first.
          const script = `${mount} ${disk} && head -c 400k /dev/zero > ${disk}/pad && ${args}; code=$?; cp -a ${disk}/desk* ${saved}/; exit $code`
          const output = yield* Effect.promise(() => runProgram("unshare", [...unshare, "sh", "-c", script]))
          const verdict = yield* validate(path.join(saved, "desk.weft"), journal, output)
          console.log(`${journal}: ${JSON.stringify(verdict)}`)
          assert.deepStrictEqual(verdict.wrong, [], output.lines.slice(-5).join("\n"))
          const spaceFreedAt = output.lines.indexOf("room")
          const refusals = output.lines.filter((line) => line.startsWith("refused"))
          assert.isAbove(spaceFreedAt, 0, output.lines.slice(-5).join("\n"))
          assert.isTrue(
            refusals.every((line) => line.includes("the disk is full") && line.includes("Unavailable")),
            refusals.join("\n")
          )
          assert.isTrue(output.lines.slice(0, spaceFreedAt).some((line) => line.startsWith("ack")))
          assert.isTrue(output.lines.slice(spaceFreedAt).some((line) => line.startsWith("ack")))
          assert.match(output.lines.at(-1)!, /^(done|ended)/)
        })
      )
    )
  }
})
