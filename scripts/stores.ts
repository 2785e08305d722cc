/**
 * `npm run stores -- [DIRECTORY]`: runs the demo on every store, with several processes of which some are killed, and prints a
 * table. All digests must be equal. Starts its own servers and removes them.
 *
 *   --only file,redis   some stores only
 *   --kills 8 --processes 3 --seed 1
 *   --json
 */
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { parseArgs, promisify } from "node:util"
import { startCeph } from "../packages/backends/test/services/ceph.ts"
import { startRedis } from "../packages/backends/test/services/redis.ts"
import { root } from "./files.ts"

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: {
    only: { type: "string" },
    kills: { type: "string", default: "8" },
    processes: { type: "string", default: "3" },
    seed: { type: "string", default: "1" },
    json: { type: "boolean", default: false }
  }
})

interface Result {
  readonly store: string
  readonly digest: string
  readonly commits: number
  readonly conflicts: number
  readonly kills: number
  readonly seconds: number
}

/** A store to run on, until `end` is called. */
interface Opened {
  readonly address: string
  readonly end?: () => unknown
}

const directory = mkdtempSync(join(tmpdir(), "weft-stores-"))

/** A server of a file store. It prints its address when it is ready. */
const startServer = async (): Promise<Opened> => {
  const weft = join(root, "packages", "server", "src", "weft.ts")
  const args = [weft, "serve", `file:${join(directory, "served.weft")}`, "--port", "0", "--json"]
  const server = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] })
  const [line] = (await once(createInterface(server.stdout), "line")) as [string]
  return { address: (JSON.parse(line) as { readonly url: string }).url, end: () => server.kill() }
}

const stores: Readonly<Record<string, () => Promise<Opened>>> = {
  file: () => Promise.resolve({ address: `file:${join(directory, "desk.weft")}` }),
  redis: async () => {
    const server = await startRedis({ appendfsync: "always" }, false)
    return { address: server.url, end: () => server.stop().then(() => server.remove()) }
  },
  ceph: async () => {
    const cluster = await startCeph()
    return { address: cluster.address, end: () => cluster.remove() }
  },
  raft: () => Promise.resolve({ address: "raft" }),
  remote: startServer
}

const run = async (store: string, { address }: Opened): Promise<Result> => {
  const { kills, processes, seed } = values
  const work = ["--processes", processes, "--kill", "--kills", kills, "--seed", seed]
  const demo = join(root, "apps", "demo", "src", "main.ts")
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [demo, ...positionals.slice(0, 1), "--json", "--store", address, ...work],
    { maxBuffer: 1024 ** 3 }
  )
  return { ...(JSON.parse(stdout) as Result), store }
}

const results: Array<Result> = []
try {
  for (const name of values.only?.split(",") ?? Object.keys(stores)) {
    const open = stores[name]
    if (open === undefined) throw new Error(`There is no store "${name}", only ${Object.keys(stores).join(", ")}`)
    process.stderr.write(`${name}…\n`)
    const opened = await open()
    try {
      results.push(await run(name, opened))
    } finally {
      await opened.end?.()
    }
  }
} finally {
  rmSync(directory, { recursive: true, force: true })
}

const isEqual = results.every(({ digest }) => digest === results[0]?.digest)
if (values.json) console.log(JSON.stringify(results))
else {
  console.table(
    results.map(({ commits, conflicts, digest, kills, seconds, store }) => ({
      store,
      digest: digest.slice(0, 12),
      commits,
      conflicts,
      "processes killed": kills,
      seconds: Math.round(seconds * 10) / 10
    }))
  )
  console.log(isEqual ? "All digests are equal." : "The digests differ.")
}
process.exitCode = isEqual ? 0 : 1
