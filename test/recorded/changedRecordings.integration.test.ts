/** Recordings only grow: a recording that could be rewritten would prove nothing about the data that users have. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { expect, it, onTestFinished } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { releases, withoutHistory } from "../releases/Release.ts"
import { released } from "../releases/released.ts"
import { changedRecordings } from "./changedRecordings.ts"
import * as Recordings from "./recordings.ts"

/** Returns a new repository whose first commit has the folder `old`. */
const repository = () => {
  const home = fs.mkdtempSync(join(tmpdir(), "weft-recorded-"))
  onTestFinished(() => fs.rmSync(home, { recursive: true }))
  const settings = ["user.name=test", "user.email=test@example.org", "commit.gpgSign=false"].flatMap((set) => [
    "-c",
    set
  ])
  const git = (...args: ReadonlyArray<string>) => execFileSync("git", [...settings, ...args], { cwd: home }).toString()
  const directory = join(home, "recorded")
  const write = (path: string, text: string) => {
    fs.mkdirSync(dirname(join(directory, path)), { recursive: true })
    fs.writeFileSync(join(directory, path), text)
  }
  const commit = () => [git("add", "--all"), git("commit", "--message=step")]
  git("init", "--quiet")
  write("old/file.gz", "old")
  write("check.ts", "")
  commit()
  const since = git("rev-parse", "HEAD").trim()
  const remove = (path: string) => fs.rmSync(join(directory, path), { recursive: true })
  return { write, remove, commit, changed: () => changedRecordings(directory, since, ["old", "new"]) }
}

const folders = ["0.1.0", ...releases.map(({ name }) => name)]

describeUnless(withoutHistory(), "the recordings", () => {
  it("are as they were first committed", () => {
    expect(changedRecordings(import.meta.dirname, released[0]!, folders)).toEqual([])
  })

  it("have one folder for each released commit", () => {
    expect(Recordings.releases.toSorted()).toEqual(folders.toSorted())
  })

  it("may get a new folder, and the code beside them may change", () => {
    const { changed, commit, write } = repository()
    write("new/file.gz", "new")
    write("check.ts", "changed")
    expect(changed()).toEqual([])
    commit()
    expect(changed()).toEqual([])
  })

  it.each(["old", "new"])("are reported if the folder %s changes, committed or not", (folder) => {
    const { changed, commit, remove, write } = repository()
    const [file, added] = [`${folder}/file.gz`, `${folder}/added.gz`]
    write("new/file.gz", "new")
    commit()
    write(file, "edited")
    write(added, "")
    expect(changed()).toEqual([added, file])
    commit()
    remove(added)
    write(file, folder)
    expect(changed()).toEqual([added, file])
    commit()
    expect(changed()).toEqual([])
    remove(folder)
    expect(changed()).toEqual([file])
    commit()
    expect(changed()).toEqual([file])
  })
})
