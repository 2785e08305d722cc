/**
 * Bundles two versions of the billing service by their documented commands: `half` from the code in the first half of
 * its guide, and `whole` from `apps/billing`. On every kind of store, `whole` must take over the data of `half`.
 */
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { Effect } from "effect"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis } from "@weft/domain/test/timeouts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { weftServe } from "../../packages/server/test/support/serveProcess.ts"
import { root } from "../../scripts/files.ts"

const app = join(root, "apps", "billing")
const guide = fs.readFileSync(join(root, "docs", "guide", "first-service.md"), "utf8")
const blocks = [...guide.matchAll(/^\/\/ (src\/\S+)\n(.*?)^```/gms)]

let home = ""
const inHome = (...path: ReadonlyArray<string>) => join(home, ...path)

/** Runs a command in a project, then moves its bundle to where no `node_modules` is. */
const bundle = async (project: string, command: string) => {
  const modules = join(root, "node_modules")
  fs.symlinkSync(modules, inHome(project, "node_modules"))
  const env = { ...process.env, PATH: `${join(modules, ".bin")}:${process.env["PATH"]}` }
  await promisify(execFile)("sh", ["-c", command], { cwd: inHome(project), env })
  fs.renameSync(inHome(project, "dist", "billing.cjs"), inHome(`${project}.cjs`))
}

beforeAll(async () => {
  home = fs.mkdtempSync(join(tmpdir(), "weft-billing-"))
  fs.mkdirSync(inHome("half", "src"), { recursive: true })
  for (const [, path, code] of blocks) fs.writeFileSync(inHome("half", path!), code!)
  fs.writeFileSync(inHome("half", "package.json"), `{ "type": "module" }`)
  fs.writeFileSync(inHome("half", "tsconfig.json"), /^```json\n(.*?)^```/ms.exec(guide)![1]!)
  const check = isFullScale ? "tsc >&2 && " : ""
  await bundle("half", check + /^npx (esbuild .*)$/m.exec(guide)![1]!)

  fs.cpSync(join(app, "src"), inHome("whole", "src"), { recursive: true })
  await bundle("whole", JSON.parse(fs.readFileSync(join(app, "package.json"), "utf8")).scripts["build:server"])
})
afterAll(() => fs.rmSync(home, { recursive: true, force: true }))

/** Runs a bundle until `stop`, or the end of the test. */
const start = async (project: "half" | "whole", store: string) => {
  const env = {
    ...process.env,
    WEFT_STORE: store,
    DASHBOARD_TOKEN: undefined,
    API_TOKEN: "staff",
    HOST: "127.0.0.1",
    PORT: "0"
  }
  const child = spawn(process.execPath, [inHome(`${project}.cjs`)], { env })
  const closed = once(child, "close")
  const stop = async () => {
    child.kill()
    await closed
  }
  onTestFinished(stop)
  let log = ""
  for (const output of [child.stdout, child.stderr]) output.on("data", (text) => (log += text))
  const logged = async (pattern: RegExp) => {
    await expect.poll(() => pattern.test(log) || child.exitCode !== null, { timeout: hangMillis }).toBe(true)
    expect(log).toMatch(pattern)
  }
  const listening = /Listening on (http:[/\d.:]+)[^\d.:/]/
  await logged(listening)
  const url = listening.exec(log)![1]!
  const call = async (path: string, body?: object) => {
    const headers = { "content-type": "application/json", authorization: "Bearer staff" }
    const post = { method: "POST", headers, body: JSON.stringify(body) }
    return (await fetch(url + path, body === undefined ? { headers } : post)).json()
  }
  return { call, logged, stop, url }
}

/** The first half stores an invoice. The whole service then migrates and collects it. */
const upgrade = async (store: string) => {
  const half = await start("half", store)
  const ada = { name: "Ada", email: "ada@example.com" }
  expect(await half.call("/customers", ada)).toEqual({ id: 1, ...ada, daysToPay: 14 })
  expect(await half.call("/customers", ada)).toEqual({ _tag: "EmailTaken", email: ada.email })
  const invoice = await half.call("/customers/1/invoices", { cents: 1999 })
  expect(invoice).not.toHaveProperty("remindAt")
  await half.logged(/mail to ada@example.com: Invoice 1 for \$19.99/)
  await half.stop()

  const whole = await start("whole", store)
  expect(await whole.call("/customers/1/invoices")).toMatchObject({ invoices: [{ remindAt: expect.any(String) }] })
  expect(await whole.call("/customers/1/collect", {})).toEqual({ invoiceIds: [1] })
  await whole.logged(/mail to ada@example.com: We have received \$19.99/)
  expect(await whole.call("/customers/1/invoices")).toMatchObject({ invoices: [{ status: "paid" }] })
  await whole.stop()
}

it("the service is upgraded on a file store", () => upgrade(`file:${inHome("billing.weft")}`))

it("the service is upgraded on a Weft server", async () => {
  const server = await Effect.runPromise(weftServe("memory"))
  onTestFinished(() => void server.process.kill())
  await upgrade(`weft://127.0.0.1:${server.port}`)
})

onPostgres("PostgreSQL", ({ address }) => it("runs on it", () => upgrade(address())))
onRedis("Redis", ({ address }) => it("runs on it", () => upgrade(address())))
