/**
 * `weft load` with a heap of 256 MB: its rate, and how soon it refuses input past a limit. Each time is that of a whole
 * process, with its start.
 *
 * Loads a million rows of 200 bytes into a file and into PostgreSQL, beside `setMany` in pages of 1,000 and `COPY`. The
 * refused input has ten times a limit. Checks that the map has as many entries as the file, and its last row, and that
 * a refusal changes nothing.
 */
import { strict as assert } from "node:assert"
import { spawn } from "node:child_process"
import { once } from "node:events"
import { writeFile } from "node:fs/promises"
import { join } from "node:path"
import { Readable } from "node:stream"
import { text } from "node:stream/consumers"
import { pipeline } from "node:stream/promises"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Backends from "@weft/backends/Backends"
import { defaults, maxValueDepth } from "@weft/domain/core/commits/Limits"
import * as DMap from "@weft/domain/DMap"
import { Store } from "@weft/domain/Store"
import { runProgram } from "../../packages/backends/test/services/postgres.ts"
import type { Measure, Subject, Workload } from "../lib.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import { onSystem } from "../support/systems.ts"
import { customerAt, customers, keyAt, type Order } from "./loadRows.ts"

const weft = join(import.meta.dirname, "../../packages/server/src/weft.ts")

const reportCpu = `data:text/javascript,process.on("exit", () => { const { user, system } = process.cpuUsage(); console.error(user + system) })`

const runNode = async (args: ReadonlyArray<string>, input: Iterable<string> = []) => {
  const started = performance.now()
  const child = spawn(process.execPath, ["--max-old-space-size=256", "--import", reportCpu, ...args], {
    stdio: ["pipe", "ignore", "pipe"]
  })
  const [[code], errors] = await Promise.all([
    once(child, "exit"),
    text(child.stderr),
    pipeline(Readable.from(input), child.stdin)
  ])
  return {
    code,
    errors,
    seconds: (performance.now() - started) / 1000,
    cpuMicros: Number(errors.trim().split("\n").at(-1))
  }
}

const on = <A, E>(url: string, program: Effect.Effect<A, E, Store>): Promise<A> =>
  Effect.runPromise(Effect.provide(program, Store.layer(Backends.layer(url))))

type Format = "csv" | "jsonl"

function* linesOf(rows: number, format: Format, order: Order): Generator<string> {
  let lines = format === "csv" ? "id,name,zip,balance,isActive,joined,note\n" : ""
  for (let i = 0; i < rows; i++) {
    const customer = customerAt(i)
    const row = { id: keyAt(i, order), ...customer, joined: customer.joined.toISOString().slice(0, 10) }
    lines += `${format === "csv" ? Object.values(row).join() : JSON.stringify(row)}\n`
    if (i % 1000 !== 999) continue
    yield lines
    lines = ""
  }
  yield lines
}

const rowsAt = (scale: number): number => Math.ceil(1_000_000 * scale)

type System = "file" | "Weft on PostgreSQL"

/** `argsOf` returns the arguments of the process that fills the map. */
const filling = (
  name: string,
  system: System,
  order: Order,
  argsOf: (url: string, rows: number, path: string) => Promise<ReadonlyArray<string>>
): Subject => ({
  name,
  run: (_seconds, scale) =>
    onSystem({ system }, async ({ address: { path, port } }): Promise<Measure> => {
      const [url, rows] = [system === "file" ? `file:${path}.weft` : postgresUrl(port), rowsAt(scale)]
      await on(url, Effect.andThen(customers.set(0, customerAt(0)), customers.remove(0)))
      const { code, cpuMicros, errors, seconds } = await runNode(await argsOf(url, rows, path))
      assert.equal(code, 0, errors)
      const stored = await on(
        url,
        Effect.all([customers.size, Effect.flatMap(customers.get(keyAt(rows - 1, order)), Effect.fromOption)])
      )
      assert.deepEqual(stored, [rows, customerAt(rows - 1)])
      return { value: rows / seconds, details: { cpuMicros: cpuMicros / rows } }
    })
})

const load = (system: System, format: Format, order: Order): Subject =>
  filling("weft load", system, order, async (url, rows, path) => {
    await writeFile(`${path}.${format}`, linesOf(rows, format, order))
    return [weft, "load", "customers", `${path}.${format}`, "--key", "id", "--store", url]
  })

const setMany = (order: Order): Subject =>
  filling("setMany", "file", order, async (url, rows) => [
    join(import.meta.dirname, "loadChild.ts"),
    url,
    `${rows}`,
    order
  ])

const copy: Subject = {
  name: "COPY",
  run: (_seconds, scale) =>
    onSystem({ system: "PostgreSQL" }, async ({ address: { path, port } }) => {
      const psql = (command: string) => runProgram("psql", [postgresUrl(port), "-X", "-c", command])
      await writeFile(`${path}.csv`, linesOf(rowsAt(scale), "csv", "sorted"))
      await psql(
        "create table customers (id int primary key, name text, zip text, balance float8, is_active bool, joined date, note text)"
      )
      const started = performance.now()
      assert.match(await psql(`\\copy customers from '${path}.csv' csv header`), new RegExp(`COPY ${rowsAt(scale)}`))
      return { value: (rowsAt(scale) * 1000) / (performance.now() - started) }
    })
}

function* between(start: string, repeated: string, length: number, end: string): Generator<string> {
  yield start
  const chunk = repeated.repeat(Math.ceil(Math.min(length, 65_536) / repeated.length))
  for (let done = 0; done < length; done += chunk.length) yield chunk
  yield end
}

const [csvStart, jsonStart] = ["key,value\nfine,1\n", '{"key":"fine","value":1}\n']
const [keyLength, valueLength, depth] = [10 * defaults.keyBytes, 10 * defaults.valueBytes, 10 * maxValueDepth]

/** Each input begins with a valid row, which must not be stored. */
const tooLarge: ReadonlyArray<readonly [name: string, error: RegExp, input: () => Iterable<string>]> = [
  ["keyMillis", /keyBytes/, () => between(csvStart, "k", keyLength, ",1\n")],
  ["csvValueMillis", /valueBytes/, () => between(`${csvStart}k,`, "v", valueLength, "\n")],
  ["openQuoteMillis", /valueBytes/, () => between(`${csvStart}k,"`, "some text\n", valueLength, "")],
  ["jsonValueMillis", /valueBytes/, () => between(`${jsonStart}{"key":"k","value":"`, "v", valueLength, '"}\n')],
  [
    "depthMillis",
    /deep|depth/i,
    () => between(`${jsonStart}{"key":"k","value":`, "[", depth, `${"]".repeat(depth)}}\n`)
  ]
]

const refusals: Subject = {
  name: "weft load",
  run: () =>
    onSystem({ system: "file" }, async ({ address: { path } }) => {
      const [url, notes] = [`file:${path}.weft`, DMap.make("notes", { key: Schema.String, value: Schema.Json })]
      await on(url, notes.set("old", 0))
      const details: Record<string, number> = {}
      for (const [name, error, input] of tooLarge) {
        const { code, errors, seconds } = await runNode([weft, "load", "notes", "-", "--store", url], input())
        assert.match(errors, error)
        assert.deepEqual([code, await on(url, notes.entries())], [1, [["old", 0]]])
        details[name] = seconds * 1000
      }
      return { value: Math.max(...Object.values(details)) * 1000, details }
    })
}

const intoFile = (name: string, format: Format, order: Order): Workload => ({
  name: `${name} into a file, against setMany`,
  unit: "perSecond",
  ours: load("file", format, order),
  peer: setMany(order),
  goal: 0.5
})

export const workloads: ReadonlyArray<Workload> = [
  intoFile("1,000,000 rows of CSV", "csv", "sorted"),
  intoFile("shuffled rows of CSV", "csv", "shuffled"),
  intoFile("JSON Lines", "jsonl", "sorted"),
  { name: "CSV into PostgreSQL", unit: "perSecond", ours: load("Weft on PostgreSQL", "csv", "sorted"), peer: copy },
  { name: "the slowest refusal of standard input at ten times a limit", unit: "micros", ours: refusals }
]
