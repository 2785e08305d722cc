/**
 * `weft query` in a process of its own: it reads one consistent version while another process writes, and leaves no
 * file when it is stopped.
 *
 * The short form has 10,000 entries. `WEFT_SCALE=full` has a million. It also prints its figures, and limits the memory of
 * the command and the longest write, so it needs a quiet machine.
 */
import { type ChildProcess, fork, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, readdirSync, rmSync } from "node:fs"
import { join } from "node:path"
import { Effect, Schema } from "effect"
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DMap, Store } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { temporaryDirectory, until } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { firstCents } from "./orders.ts"
import type { Report } from "./writer.ts"

const count = isFullScale ? 1_000_000 : 10_000
const timeout = isFullScale ? 3_600_000 : 120_000

const directory = temporaryDirectory("query", !isFullScale)
afterAll(() => rmSync(directory, { recursive: true, force: true }))

const program = join(import.meta.dirname, "../../packages/server/src/weft.ts")
const reportPeak = `data:text/javascript,process.on("exit", () => console.error("peak", process.resourceUsage().maxRSS))`

/** Starts `weft query`. `folder` gets its temporary files. */
const start = (address: string, folder: string, ...args: ReadonlyArray<string>) => {
  const env = { ...process.env, WEFT_STORE: address, TMPDIR: folder }
  const child = spawn(process.execPath, ["--no-warnings", "--import", reportPeak, program, "query", ...args], { env })
  onTestFinished(() => void child.kill("SIGKILL"))
  const ended = Promise.all([child.stderr.toArray(), once(child, "exit")]).then(([parts, [code, signal]]) => {
    const errors = parts.join("")
    return { code, signal, errors, megabytes: Number(/^peak (\d+)/m.exec(errors)?.[1]) / 1024 }
  })
  return { child, ended }
}

const newFolder = (name: string): string => {
  mkdirSync(join(directory, name))
  return join(directory, name)
}

const nextMessage = <A>(child: ChildProcess) =>
  new Promise<A>((resolve, reject) => {
    child.once("message", (message) => resolve(message as A))
    child.once("exit", (code) => reject(new Error(`the writer ended with code ${code}`)))
  })

const queryDuringWrites = async (address: string, name: string) => {
  const writer = fork(join(import.meta.dirname, "writer.ts"), [address, String(count)])
  onTestFinished(() => void writer.kill("SIGKILL"))
  await nextMessage(writer)
  const began = performance.now()
  const sql = "SELECT customer, sum(cents) AS cents, max(placedAt) AS last FROM orders GROUP BY 1 ORDER BY last DESC"
  const { child, ended } = start(address, newFolder(name), sql, "--csv")
  const lines = (await child.stdout.toArray()).join("").trimEnd().split("\n").slice(1)
  const { code, errors, megabytes } = await ended
  const seconds = (performance.now() - began) / 1000
  writer.send("stop")
  const { longestMillis, writes } = await nextMessage<Report>(writer)
  expect(code, errors).toBe(0)
  expect([lines.length, lines[0]!.split(",")[0]]).toEqual([count / 4, `customer-${count / 4 - 1}@example.org`])
  expect(lines.reduce((sum, line) => sum + Number(line.split(",")[1]), 0)).toBe(count * firstCents)
  if (!isFullScale) return
  // The console of a test that passes is not shown.
  process.stdout.write(
    `${name}: ${Math.round(seconds)} s, ${Math.round(megabytes)} MB. The longest of ${writes} writes took ${Math.round(longestMillis)} ms\n`
  )
  expect(megabytes).toBeLessThan(500)
  expect(longestMillis).toBeLessThan(1000)
}

const subject = `a GROUP BY of ${count} entries sees one consistent version during writes`

it(`${subject}, on a file`, { timeout }, () => queryDuringWrites(`file:${join(directory, "large.weft")}`, "file"))

onPostgres("on PostgreSQL", ({ address }) => it(subject, { timeout }, () => queryDuringWrites(address(), "postgres")))

it("a query reads 200 values of 1 MB, more than fit its usual memory", { timeout: 600_000 }, async () => {
  const [path, size] = [join(directory, "wide.weft"), 200]
  const value = Schema.Struct({ text: Schema.String, nested: Schema.Array(Schema.String) })
  const half = (i: number) => String(i).padEnd(500_000, "x")
  const wide = DMap.make("wide", { key: Schema.Int, value })
  const fill = Effect.forEach(Array(size).keys(), (i) => wide.set(i, { text: half(i), nested: [half(i)] }))
  await Effect.runPromise(Effect.provide(fill, Store.layer(FileBackend.layer({ path }))))
  const [folder, sql] = [newFolder("wide"), "SELECT sum(length(text) + length(nested[1])) AS n FROM wide"]
  const { child, ended } = start(`file:${path}`, folder, sql, "--csv", "--to", join(folder, "copy"))
  expect((await child.stdout.toArray()).join(""), (await ended).errors).toBe(`n\n${size * 1_000_000}\n`)
})

describe("a query that is stopped", { timeout }, () => {
  const address = `file:${join(directory, "small.weft")}`
  const endless = "SELECT i FROM range(1000000000000000) n(i), (SELECT count(*) FROM orders)"

  beforeAll(async () => {
    const writer = fork(join(import.meta.dirname, "writer.ts"), [address, "10000"])
    await nextMessage(writer).finally(() => writer.kill("SIGKILL"))
  }, timeout)

  it("ends at Ctrl-C while DuckDB computes a row, and leaves no file", async () => {
    const folder = newFolder("computing")
    // The first pages are printed, and no row follows them.
    const { child, ended } = start(address, folder, `${endless} WHERE i % 1000000000000000 < 3000000`)
    await once(child.stdout, "data")
    child.stdout.resume()
    child.kill("SIGINT")
    expect((await ended).code).toBe(130)
    expect(readdirSync(folder)).toEqual([])
  })

  it("leaves no partial --to file at Ctrl-C", async () => {
    const folder = newFolder("copying")
    const { child, ended } = start(address, folder, `${endless} WHERE sin(i) > 2`, "--to", join(folder, "copy"))
    await until("the copy has begun", async () => readdirSync(folder)[0])
    child.kill("SIGINT")
    await ended
    // On a busy machine, the copy may be complete before the signal arrives.
    expect(readdirSync(folder).filter((name) => name !== "copy")).toEqual([])
  })

  it("exits with 0 if stdout is closed while it streams an endless result", async () => {
    const { child, ended } = start(address, newFolder("streaming"), endless)
    await once(child.stdout, "data")
    child.stdout.destroy()
    expect(await ended).toMatchObject({ code: 0, errors: expect.not.stringContaining("failed") })
  })
})
