/** Runs `scripts/setup.mjs` and `prepare.mjs` in new clones, with an `npm` that only records its calls. */
import { spawnSync } from "node:child_process"
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  utimesSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, assert, describe, it } from "@effect/vitest"
import { root } from "../../scripts/files.ts"

const folders: Array<string> = []
afterAll(() => folders.forEach((folder) => rmSync(folder, { recursive: true, force: true })))

/** Creates a clone whose lock file is one minute old. `npm` is the source code of a fake npm. */
const clone = (npm: string): string => {
  const folder = realpathSync(mkdtempSync(join(tmpdir(), "weft-setup-")))
  folders.push(folder)
  mkdirSync(join(folder, "scripts"))
  for (const name of ["setup.mjs", "prepare.mjs"])
    copyFileSync(join(root, "scripts", name), join(folder, "scripts", name))
  writeFileSync(join(folder, "package-lock.json"), "{}")
  writeFileSync(join(folder, "npm.cjs"), npm)
  setAge(folder, "package-lock.json", 60)
  return folder
}

const setAge = (folder: string, file: string, secondsAgo: number): void => {
  const time = 1_700_000_000 - secondsAgo
  utimesSync(join(folder, file), time, time)
}

const installedAt = (folder: string, secondsAgo: number): void => {
  mkdirSync(join(folder, "node_modules"), { recursive: true })
  writeFileSync(join(folder, "node_modules", ".package-lock.json"), "{}")
  setAge(folder, join("node_modules", ".package-lock.json"), secondsAgo)
}

const run = (folder: string, script = "setup.mjs", variables = {}) => {
  const env = { ...variables, npm_execpath: join(folder, "npm.cjs") }
  const { status, stderr, stdout } = spawnSync(process.execPath, [join(folder, "scripts", script)], {
    cwd: folder,
    encoding: "utf8",
    env
  })
  return { status, output: stdout + stderr }
}

const installs = `
const fs = require("node:fs")
fs.mkdirSync("node_modules", { recursive: true })
fs.writeFileSync("node_modules/.package-lock.json", "{}")
fs.writeFileSync("asked.txt", process.argv.slice(2).join(" "))
`

describe("setup", () => {
  it("prints and installs nothing if node_modules is newer than the lock file", () => {
    const folder = clone("process.exit(9)")
    installedAt(folder, 30)
    assert.deepStrictEqual(run(folder), { status: 0, output: "" })
  })

  it("runs npm ci in a clone without node_modules, and not again", () => {
    const folder = clone(installs)
    const first = run(folder)
    assert.strictEqual(first.status, 0)
    assert.match(readFileSync(join(folder, "asked.txt"), "utf8"), /^ci /)
    rmSync(join(folder, "asked.txt"))
    assert.deepStrictEqual(run(folder), { status: 0, output: "" })
    assert.isFalse(existsSync(join(folder, "asked.txt")))
  })

  it("runs npm ci again if the lock file has changed, but not if it was only touched", () => {
    const folder = clone(installs)
    run(folder)
    rmSync(join(folder, "asked.txt"))
    installedAt(folder, 120)
    assert.strictEqual(run(folder).output, "")
    writeFileSync(join(folder, "package-lock.json"), `{ "changed": true }`)
    assert.strictEqual(run(folder).status, 0)
    assert.isTrue(existsSync(join(folder, "asked.txt")))
  })

  it("tells what to do when the installation fails, and starts nothing", () => {
    const { output, status } = run(clone("process.exit(7)"))
    assert.strictEqual(status, 1)
    assert.match(output, /npm ci ended with exit code 7; nothing was started/)
  })
})

describe.each(["setup.mjs", "prepare.mjs"])("%s with a Node that is too old", (script) => {
  it.each(["20.20.2", "25.9.0"])("%s: installs nothing, and says what to do in one sentence", (version) => {
    const folder = clone(installs)
    const old = join(folder, "old.cjs")
    writeFileSync(old, `Object.defineProperty(process.versions, "node", { value: "${version}" })`)
    const { output, status } = run(folder, script, { NODE_OPTIONS: `--require=${old}` })
    assert.strictEqual(status, 1)
    assert.match(output, new RegExp(`^weft: this is Node ${version}, so install Node 26 .*\\n$`))
    assert.isFalse(existsSync(join(folder, "node_modules")))
  })
})

describe("prepare", () => {
  /** Like npm, the fake runs `prepare` after it has installed. The build prints a word, and fails with code 5. */
  const prepare = (resolved: (folder: string) => string | undefined) => {
    const folder = clone(`${installs}import("./scripts/prepare.mjs")`)
    mkdirSync(join(folder, "scripts/release"))
    writeFileSync(join(folder, "scripts/release/bundled.ts"), `console.log("BUILD"); process.exit(5)`)
    const { output, status } = run(folder, "prepare.mjs", { npm_package_resolved: resolved(folder) })
    return { status, builds: output.split("BUILD").length - 1, isInstalled: existsSync(join(folder, "asked.txt")) }
  }

  // npx links the clone into its cache, and then sets the variable to "null".
  it.each([undefined, "null"])("builds nothing in a clone, where npm_package_resolved is %s", (resolved) => {
    assert.deepStrictEqual(
      prepare(() => resolved),
      { status: 0, builds: 0, isInstalled: true }
    )
  })

  it("installs and builds once when npm packs the clone, and fails if the build does", () => {
    assert.deepStrictEqual(
      prepare((folder) => folder),
      { status: 5, builds: 1, isInstalled: true }
    )
  })
})
