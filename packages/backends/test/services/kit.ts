/**
 * Runs external servers for tests, on free loopback ports and in temporary directories, and kills them by process id.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as net from "node:net"
import * as os from "node:os"
import * as path from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"

/** A program that tests need, and the Debian packages that bring it. */
export interface Needed {
  readonly program: string
  readonly packages: ReadonlyArray<string>
}

/** Throws if a test of `npm test` needs a program, even an installed one: these tests must pass on a new machine. */
export const refuseInQuickTests = (program: string): void => {
  if (process.env["WEFT_ONLY_NODE"] === "1")
    throw new Error(
      `A quick test needs ${program}, but may use only Node. Move the test to a NAME.integration.test.ts.`
    )
}

/** Says that a program is not installed, and which packages bring it. Returns `undefined` if it is there. */
export const missing = ({ packages, program }: Needed): string | undefined => {
  refuseInQuickTests(program)
  return spawnSync("sh", ["-c", `command -v ${program}`]).status === 0
    ? undefined
    : `${program} is not installed (on Debian: ${packages.join(", ")})`
}

/** Why suites that trace or fail system calls are skipped. */
export const withoutStrace = (): string | undefined => missing({ program: "strace", packages: ["strace"] })

/**
 * A port of loopback that nothing uses now. For a minute, Linux gives it only to a server that asks for it by number: a
 * closed connection keeps it in TIME_WAIT.
 */
export const freePort = (): Promise<number> =>
  new Promise((resolve, reject) => {
    // The side that ends a connection first is the one that enters TIME_WAIT.
    const server = net.createServer((socket) => socket.end()).once("error", reject)
    server.listen(0, "127.0.0.1", () => {
      const { port } = server.address() as net.AddressInfo
      const client = net.connect(port, "127.0.0.1").resume()
      client.once("close", () => server.close(() => resolve(port)))
    })
  })

/** Creates a temporary directory, in memory unless the test is about the disk. */
export const temporaryDirectory = (name: string, inMemory = true): string =>
  fs.mkdtempSync(path.join(inMemory && fs.existsSync("/dev/shm") ? "/dev/shm" : os.tmpdir(), `weft-${name}-`))

/** A program that runs until it is ended. Its output is in `log`. */
export class Running {
  readonly log: string
  /** How the program has ended, or `undefined` while it runs. */
  exitStatus: string | undefined
  private readonly child: ChildProcess
  private readonly ended: Promise<void>

  constructor(program: string, args: ReadonlyArray<string>, directory: string, user?: { uid: number; gid: number }) {
    refuseInQuickTests(program)
    this.log = path.join(directory, `${path.basename(program)}.log`)
    const out = fs.openSync(this.log, "a")
    this.child = spawn(program, args, { ...user, cwd: directory, stdio: ["ignore", out, out] })
    fs.closeSync(out)
    all.add(this)
    this.ended = new Promise((resolve) => {
      const done = (exitStatus: string): void => {
        this.exitStatus = exitStatus
        all.delete(this)
        resolve()
      }
      this.child.once("exit", (code, signal) => done(`${program} has ended with ${signal ?? `exit code ${code}`}`))
      this.child.once("error", ({ message }) => done(`${program} did not start (${message})`))
    })
  }

  get pid(): number {
    return this.child.pid!
  }

  get isRunning(): boolean {
    return all.has(this)
  }

  /** Pauses it. Returns when no thread runs any more: on a busy machine, threads answer requests after the signal. */
  async pause(): Promise<void> {
    this.child.kill("SIGSTOP")
    const threads = `/proc/${this.child.pid}/task`
    if (!fs.existsSync(threads)) return
    const isPaused = (id: string) => /\) T /.test(fs.readFileSync(`${threads}/${id}/stat`, "utf8"))
    await until("a pause", async () => (fs.readdirSync(threads).every(isPaused) ? true : undefined))
  }

  resume(): void {
    this.child.kill("SIGCONT")
  }

  /** Kills the program, by default with SIGKILL, and waits until it has exited. */
  async end(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    this.child.kill(signal)
    this.child.kill("SIGCONT")
    await this.ended
  }
}

const all = new Set<Running>()

// A test process that ends early leaves nothing running.
process.once("exit", () => {
  for (const running of all) void running.end()
})

const lastLinesOf = ({ log }: Running): ReadonlyArray<string> =>
  fs.existsSync(log) ? fs.readFileSync(log, "utf8").split("\n").slice(-20) : []

/** Polls `look` until it returns a value. Fails as soon as one of the `servers` has ended, and shows their logs. */
export const until = async <A>(
  what: string,
  look: () => Promise<A | undefined>,
  seconds = 60,
  ...servers: ReadonlyArray<Running>
): Promise<A> => {
  const end = performance.now() + seconds * 1000
  const endedServer = () => servers.find((server) => !server.isRunning)
  let last: unknown
  while (performance.now() < end && endedServer() === undefined) {
    try {
      const found = await look()
      if (found !== undefined) return found
    } catch (error) {
      last = error
    }
    await sleep(20)
  }
  const reason = endedServer()?.exitStatus ?? `not within ${seconds} s`
  throw new Error([`${what}: ${reason}`, ...servers.flatMap(lastLinesOf)].join("\n"), { cause: last })
}

/** `until` as an Effect, for a condition that a server brings about. */
export const untilTrue = (what: string, isTrue: () => boolean) =>
  Effect.promise(() => until(what, async () => isTrue() || undefined, 120))
