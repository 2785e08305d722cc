/**
 * `npm run record -- [COMMIT]`: creates the fixtures of a released commit, by default the latest, in a folder of its
 * name. That commit's code writes them (`recordWorker.ts`). The folder appears only when it is complete.
 */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { latest, releases, under, withoutHistory } from "../releases/Release.ts"

const refuse = (why: string): never => {
  console.error(`Nothing was recorded, because ${why}.`)
  process.exit(1)
}

const [, , commit = latest.name] = process.argv
const release =
  releases.find(({ name }) => commit.startsWith(name)) ??
  refuse(`${commit} is not in test/releases/released.ts, which has ${releases.map(({ name }) => name).join(", ")}`)
const folder = join(import.meta.dirname, release.name)
if (fs.existsSync(folder)) refuse(`test/recorded/${release.name} exists, and recordings never change`)
const lacking = withoutHistory()
if (lacking !== undefined) refuse(lacking)

const draft = fs.mkdtempSync(join(tmpdir(), "weft-record-"))
process.on("exit", () => fs.rmSync(draft, { recursive: true }))
// Failed jobs and steps store their stack frames, which have paths of this machine.
const args = ["--stack-trace-limit=0", join(import.meta.dirname, "recordWorker.ts"), draft]
if (spawnSync(process.execPath, args, { ...under(release), stdio: "inherit" }).status !== 0)
  refuse("a recording has failed")
fs.cpSync(draft, folder, { recursive: true })
console.log(`Commit test/recorded/${release.name}.`)
