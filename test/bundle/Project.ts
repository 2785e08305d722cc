/** An application outside the repository that has installed the built packages, and nothing that it did not ask for. */
import { execFile } from "node:child_process"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { build, type BuildOptions } from "esbuild"

const root = join(import.meta.dirname, "..", "..")

/** What a check runs, and the line that it must print. */
export type Expected = ReadonlyArray<readonly [argument: string, line: RegExp]>

/** Gives `require` to the CommonJS packages in an ES module. docs/operations/deployment.md has the same line. */
export const banner = {
  js: "import { createRequire as requireFrom } from 'node:module'; const require = requireFrom(import.meta.url);"
}

export class Project {
  private readonly home = fs.mkdtempSync(join(tmpdir(), "weft-bundle-"))
  readonly folder = join(this.home, "app")
  private files = 0

  constructor() {
    for (const name of ["program.ts", "smallProgram.ts"]) {
      fs.cpSync(join(import.meta.dirname, name), join(this.folder, name))
    }
    fs.writeFileSync(join(this.folder, "package.json"), `{ "type": "module" }\n`)
  }

  /** Weft's packages come from `dist`, and all others from the `node_modules` in `from`. */
  install(names: ReadonlyArray<string>, folder = this.folder, from = root): void {
    for (const name of names) {
      const to = join(folder, "node_modules", name)
      fs.mkdirSync(dirname(to), { recursive: true })
      if (!name.startsWith("@weft/")) fs.symlinkSync(join(from, "node_modules", name), to, "junction")
      else fs.cpSync(join(root, "dist", "packages", name.slice("@weft/".length)), to, { recursive: true })
    }
  }

  /** Returns the path of a bundle in a folder of its own, with only the packages `beside`. Throws at a warning, too. */
  async bundle(entry: string, options: BuildOptions, beside: ReadonlyArray<string> = []): Promise<string> {
    const folder = join(this.home, `bundle${++this.files}`)
    const outfile = join(folder, options.format === "cjs" ? "app.cjs" : "app.mjs")
    const input = { absWorkingDir: this.folder, entryPoints: [entry] }
    const { warnings } = await build({ ...input, bundle: true, platform: "node", outfile, ...options })
    if (warnings.length > 0) throw new Error(`esbuild warns of ${entry}`)
    this.install(beside, folder)
    return outfile
  }

  /** Runs a command in an empty folder. Returns its lines of output, and what else it said if it has failed. */
  run([program, ...args]: ReadonlyArray<string>): Promise<ReadonlyArray<string>> {
    const cwd = fs.mkdtempSync(join(this.home, "run"))
    return new Promise((resolve) =>
      execFile(program!, args, { cwd, timeout: 600_000 }, (error, stdout) =>
        resolve([...stdout.split("\n"), ...(error === null ? [] : [error.message])].filter((line) => line !== ""))
      )
    )
  }

  /** Runs a command with all arguments, and reports whether it prints their lines and nothing else. */
  async check(title: string, command: ReadonlyArray<string>, expected: Expected): Promise<boolean> {
    const lines = await this.run([...command, ...expected.map(([argument]) => argument)])
    const wrong = expected.flatMap(([argument, line], i) =>
      line.test(lines[i] ?? "") ? [] : `${argument}: ${lines[i]}`
    )
    const problems = [...wrong, ...lines.slice(expected.length)]
    console.log([`${problems.length === 0 ? "ok    " : "FAILED"} ${title}`, ...problems].join("\n         "))
    return problems.length === 0
  }

  remove(): void {
    fs.rmSync(this.home, { recursive: true, force: true })
  }
}
