/**
 * `npm run postgres -- start [--dir DIRECTORY] [--port 5490]` starts a PostgreSQL server with its default settings on
 * this machine, and prints its address. It asks for no password, so it is for development only.
 * `npm run postgres -- stop [--dir DIRECTORY]` stops it. The data stays in the directory for the next start.
 */
import { existsSync, mkdirSync } from "node:fs"
import { tmpdir } from "node:os"
import { join, resolve } from "node:path"
import { parseArgs } from "node:util"
import { createData, handOver, runProgram, withoutPostgres } from "../packages/backends/test/services/postgres.ts"

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: {
    dir: { type: "string", default: join(tmpdir(), "weft-postgres") },
    port: { type: "string", default: "5490" }
  }
})

const data = resolve(values.dir, "data")

const start = async (): Promise<void> => {
  if (!existsSync(data)) {
    mkdirSync(data, { recursive: true })
    await createData(handOver(data))
  }
  const location = `-p ${Number(values.port)} -h 127.0.0.1 -k ''`
  await runProgram("pg_ctl", ["start", "-D", data, "-l", join(data, "postgres.log"), "-o", location])
  console.log(`postgres://weft@127.0.0.1:${values.port}/weft`)
}

const stop = async (): Promise<void> => {
  if (!existsSync(join(data, "postmaster.pid"))) return
  await runProgram("pg_ctl", ["stop", "-D", data])
  console.log(`ended the server; its data is in ${data}`)
}

const commands: Readonly<Record<string, () => Promise<void>>> = { start, stop }
const command = commands[positionals[0] ?? ""]
if (command === undefined) throw new Error("missing command: start or stop")
const without = withoutPostgres()
if (without !== undefined) throw new Error(without)
await command()
