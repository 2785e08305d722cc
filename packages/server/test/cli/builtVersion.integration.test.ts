/** Sources know their commit in a clone and in an archive. `npm run check -- publish` tests the built packages. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { Effect } from "effect"
import { expect, it, onTestFinished } from "vitest"
import { weftVersion } from "@weft/domain/internal/copies"
import { builtVersion } from "../../src/cli/builtVersion.ts"
import { run } from "../support/served.ts"
import { serveHere } from "../support/serveHere.ts"

const root = join(import.meta.dirname, "../../../..")
const source = "packages/server/src/cli/builtVersion.ts"

it("a clone and an archive name their commit, and a plain copy does not name that of the project around it", () => {
  const home = fs.mkdtempSync(join(tmpdir(), "weft-version-"))
  onTestFinished(() => fs.rmSync(home, { recursive: true }))
  const settings = ["user.name=test", "user.email=test@example.org", "commit.gpgSign=false"].flatMap((set) => [
    "-c",
    set
  ])
  const git = (...args: ReadonlyArray<string>) => execFileSync("git", [...settings, ...args], { cwd: home })
  for (const path of [source, join("copy", source), ".gitattributes"]) {
    fs.mkdirSync(dirname(join(home, path)), { recursive: true })
    fs.copyFileSync(join(root, path.replace(/^copy/, "")), join(home, path))
  }
  for (const args of [
    ["init", "--quiet"],
    ["add", "--all"],
    ["commit", "--message=first"]
  ])
    git(...args)
  execFileSync("tar", ["-x"], { cwd: home, input: git("archive", "--prefix=archive/", "HEAD") })
  fs.symlinkSync(join(root, "node_modules"), join(home, "node_modules"))
  const versions = [".", "archive", "copy"].map((folder) =>
    String(
      execFileSync(process.execPath, ["--print", `require("./${folder}/${source}").builtVersion()`], { cwd: home })
    )
  )
  const commit = String(git("rev-parse", "HEAD")).slice(0, 9)
  expect(versions).toEqual([commit, commit, "unknown"].map((each) => `${weftVersion}+${each}\n`))
})

it("weft --version names the version and the commit", () => {
  const printed = execFileSync(process.execPath, [join(root, "packages/server/src/weft.ts"), "--version"])
  expect(String(printed)).toBe(`weft v${builtVersion()}\n`)
})

it("so does a server when it starts", () =>
  run(Effect.map(serveHere({}), (started) => expect(started).toMatchObject({ version: builtVersion() }))))
