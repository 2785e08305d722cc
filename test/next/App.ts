/** A Next.js application outside the repository, made from the packed packages and the files of the guide. */
import { type ChildProcess, execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { promisify } from "node:util"

const guide = readFileSync(new URL("../../docs/guide/nextjs.md", import.meta.url), "utf8")

/** The first part of the guide uses a file store. The second adds Drizzle. */
export const [onFile = "", withDrizzle = ""] = guide.split("### With Drizzle on PostgreSQL")

/** Longest wait for a server or a job. A busy machine compiles a page in about a minute. */
const maxWaitMillis = 300_000

export const until = async (what: string, holds: () => boolean | Promise<boolean>): Promise<void> => {
  for (const end = performance.now() + maxWaitMillis; !(await holds()); await sleep(200))
    if (performance.now() > end) throw new Error(`Waited in vain for ${what}`)
}

/** A long-running program, in a process group of its own. */
export class Process {
  output = ""
  private readonly child: ChildProcess
  private readonly ended: Promise<ReadonlyArray<unknown>>

  constructor(cwd: string, env: NodeJS.ProcessEnv, args: ReadonlyArray<string>) {
    this.child = spawn(process.execPath, args, { cwd, env, detached: true, stdio: ["ignore", "pipe", "pipe"] })
    for (const stream of [this.child.stdout!, this.child.stderr!]) stream.on("data", (text) => (this.output += text))
    this.ended = once(this.child, "close")
  }

  /** Waits for a line of output, and returns its match. */
  async prints(pattern: RegExp): Promise<RegExpExecArray> {
    await until(String(pattern), () => pattern.test(this.output) || this.child.exitCode !== null)
    const match = pattern.exec(this.output)
    if (match === null) throw new Error(`The process has ended without ${pattern}:\n${this.output}`)
    return match
  }

  /** Asks the process to end, and returns its exit code. */
  async stop(): Promise<unknown> {
    this.child.kill("SIGTERM")
    return (await this.ended)[0]
  }

  kill(): void {
    if (this.child.exitCode === null && this.child.signalCode === null) process.kill(-this.child.pid!, "SIGKILL")
  }
}

export class App {
  readonly folder: string
  readonly processes: Array<Process> = []
  private readonly env = { ...process.env, NEXT_TELEMETRY_DISABLED: "1", NO_COLOR: "1" }

  constructor(folder: string) {
    this.folder = folder
  }

  write(name: string, text: string): void {
    mkdirSync(dirname(join(this.folder, name)), { recursive: true })
    writeFileSync(join(this.folder, name), text)
  }

  read(name: string): string {
    return readFileSync(join(this.folder, name), "utf8")
  }

  /** Installs what a part of the guide installs, and writes its files. Weft's packages come from `tarballs`. */
  async follow(part: string, tarballs: ReadonlyArray<string>): Promise<void> {
    const packages = /^npm install (.*)$/m
      .exec(part)![1]!
      .split(" ")
      .filter((name) => !name.startsWith("@weft/"))
    await this.install([...packages, ...tarballs])
    for (const [, code, name] of part.matchAll(/^```tsx?.*\n(\/\/ (\S+)\n[^]*?)^```/gm)) this.write(name!, code!)
  }

  install(packages: ReadonlyArray<string>): Promise<string> {
    return this.run("npm", "install", "--no-audit", "--no-fund", "--prefer-offline", ...packages)
  }

  /** Returns all output, or throws with it. */
  async run(program: string, ...args: ReadonlyArray<string>): Promise<string> {
    const options = { cwd: this.folder, env: this.env, maxBuffer: 1 << 26 }
    const { stderr, stdout } = await promisify(execFile)(program, args, options).catch((error) => {
      throw new Error(`${error.message}\n${error.stdout}`)
    })
    return stdout + stderr
  }

  /** Starts a program of `node_modules/.bin`. */
  start(program: string, ...args: ReadonlyArray<string>): Process {
    const started = new Process(this.folder, this.env, [join("node_modules", ".bin", program), ...args])
    this.processes.push(started)
    return started
  }
}
