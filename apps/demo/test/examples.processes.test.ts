/** Runs the examples from the command line. */
import { type ChildProcess, spawn } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { afterAll, assert, beforeAll, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { until } from "@weft/domain/test/until"

let folder = ""
const running: Array<ChildProcess> = []
beforeAll(() => void (folder = mkdtempSync(join(tmpdir(), "weft-examples-"))))
afterAll(() => {
  for (const child of running) child.kill("SIGKILL")
  rmSync(folder, { recursive: true, force: true })
})

const TIMEOUT = 300_000

const start = (example: string, ...args: ReadonlyArray<string>) => {
  const file = fileURLToPath(new URL(`../examples/${example}.ts`, import.meta.url))
  const child = spawn(process.execPath, [file, ...args], { cwd: folder, stdio: ["ignore", "pipe", "inherit"] })
  running.push(child)
  return child
}

/** Leaves out warnings. On a busy machine, commits may wait long for another process. */
const withoutWarnings = (lines: ReadonlyArray<string>) => lines.filter((line) => !/^\[[\d:.]+\] WARN /.test(line))

/** Runs an example until it ends. */
const run = (example: string, ...args: ReadonlyArray<string>) =>
  new Promise<{ readonly code: number | null; readonly lines: ReadonlyArray<string> }>((done) => {
    const child = start(example, ...args)
    let text = ""
    child.stdout!.on("data", (data) => (text += String(data)))
    child.on("close", (code) => done({ code, lines: withoutWarnings(text.trim().split("\n")) }))
  })

/** Reads the service's answers line by line. */
class Client {
  private readonly socket: Socket
  private text = ""
  private wake = () => {}

  constructor(port: number) {
    this.socket = connect(port, "127.0.0.1")
    this.socket.on("data", (data) => {
      this.text += String(data)
      this.wake()
    })
  }

  say(line: string): void {
    this.socket.write(`${line}\n`)
  }

  end(): void {
    this.socket.destroy()
  }

  get isQuiet(): boolean {
    return this.text === ""
  }

  async line(): Promise<string> {
    while (!this.text.includes("\n")) await new Promise<void>((go) => (this.wake = go))
    const end = this.text.indexOf("\n")
    const line = this.text.slice(0, end)
    this.text = this.text.slice(end + 1)
    return line
  }

  async tree(): Promise<string> {
    this.say("who")
    const lines: Array<string> = []
    for (let line = await this.line(); line !== ""; line = await this.line()) lines.push(line)
    return lines.join("\n")
  }
}

const service = async (store: string) => {
  const child = start("lockService", store)
  let text = ""
  const port = await new Promise<number>((go) =>
    child.stdout!.on("data", (data) => {
      text += String(data)
      const found = /^listening on (\d+)$/m.exec(text)
      if (found !== null) go(Number(found[1]))
    })
  )
  return { child, port }
}

/** Waits until the tree matches, because a request of another process takes a moment to arrive. */
const untilTree = (client: Client, pattern: RegExp) =>
  Effect.runPromise(
    until(
      Effect.promise(() => client.tree()),
      (tree) => pattern.test(tree)
    )
  )

/**
 * An address that nothing uses now. For a minute after a connection, Linux won't assign its port to a listener on port
 * 0.
 */
const freeAddress = () =>
  new Promise<string>((resolve) => {
    const server = createServer((socket) => socket.end()).listen(0, "127.0.0.1", () => {
      const { port } = server.address() as AddressInfo
      const client = connect(port, "127.0.0.1").resume()
      client.once("close", () => server.close(() => resolve(`127.0.0.1:${port}`)))
    })
  })

describe("examples", () => {
  it(
    "counter: three processes count together, also while one of them is gone",
    async () => {
      const addresses = await Promise.all([freeAddress(), freeAddress(), freeAddress()])
      const counts: Array<number> = []
      const node = (self: string) => {
        const child = start("counter", self, ...addresses.filter((address) => address !== self))
        // The output also has warnings about nodes that cannot be reached yet.
        const count = () =>
          new Promise<void>((go) => {
            const look = (data: Buffer): void => {
              const found = /^\d+$/m.exec(data.toString())
              if (found === null) return
              child.stdout!.off("data", look)
              go(void counts.push(Number(found[0])))
            }
            child.stdout!.on("data", look)
          })
        return { child, count }
      }
      const [a, b, c] = addresses.map(node)
      await Promise.all([a!.count(), b!.count(), c!.count()])
      a!.child.kill("SIGKILL")
      await Promise.all([b!.count(), c!.count()])
      await node(addresses[0]!).count()
      // Nobody got the same number twice.
      assert.lengthOf(new Set(counts), 6)
      assert.isAtLeast(Math.max(...counts), 6)
    },
    TIMEOUT
  )

  it(
    "worker sum: five processes add tuples, and a failure becomes a tuple",
    async () => {
      const { code, lines } = await run("workerSum", join(folder, "sums.weft"))
      assert.deepStrictEqual(lines, ["sum 46", "no more sums", "breaking failed: ValueError 55"])
      assert.strictEqual(code, 0)
    },
    TIMEOUT
  )

  for (const store of ["memory", "file"]) {
    it(
      `paths: no reader sees a partly written, deleted, renamed or copied folder (${store})`,
      async () => {
        const { code, lines } = await run("paths", store === "file" ? `file:${join(folder, "paths.weft")}` : store)
        const looks = /^(\d+) folder reads, 0 torn$/.exec(lines[0]!)
        assert.isAbove(Number(looks?.[1]), 10, lines.join("\n"))
        assert.deepStrictEqual(lines.slice(1), ["/left/a 9", "/left/b 9", "/left/c 9", "/left/d 9"])
        assert.strictEqual(code, 0)
      },
      TIMEOUT
    )
  }

  it(
    "lock service: two services on one file work as one, and release the locks of lost clients and services",
    async () => {
      const store = `file:${join(folder, "locks.weft")}`
      const [one, other] = await Promise.all([service(store), service(store)])
      const ada = new Client(one.port)
      const bob = new Client(other.port)
      const eve = new Client(other.port)
      ada.say("write /a")
      const first = /^granted (\d+)$/.exec(await ada.line())
      assert.isNotNull(first)
      bob.say("read /a/b /x")
      await untilTree(eve, /\/a\/b read: client 1 of process \d+ waits/)
      assert.isTrue(bob.isQuiet)
      ada.say("write /z")
      assert.strictEqual(await ada.line(), "error: release first")
      ada.end()
      const second = /^granted (\d+)$/.exec(await bob.line())
      assert.isAbove(Number(second?.[1]), Number(first?.[1]))
      bob.say("release")
      assert.strictEqual(await bob.line(), "released")
      eve.say("nonsense")
      assert.match(await eve.line(), /^error: /)

      const cid = new Client(one.port)
      cid.say("write /a")
      assert.match(await cid.line(), /^granted /)
      bob.say("write /a/b")
      await untilTree(eve, /\/a\/b write: client .* waits/)
      one.child.kill("SIGKILL")
      assert.match(await bob.line(), /^granted /)
      assert.notMatch(await eve.tree(), new RegExp(`process ${one.child.pid}`))
      for (const client of [bob, eve]) client.end()
      other.child.kill("SIGINT")
    },
    TIMEOUT
  )
})
