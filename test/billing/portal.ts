/** Registers tests that use the customers' page of the billing service in Chromium. */
import { execFileSync, spawn } from "node:child_process"
import { once } from "node:events"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DateTime, Effect, Exit, ManagedRuntime, Scope } from "effect"
import { HttpServerRequest } from "effect/http"
import type { LaunchOptions, Page } from "playwright-core"
import { afterAll, beforeAll, expect } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { customers } from "../../apps/billing/src/data.ts"
import { Customer, type Invoice } from "../../apps/billing/src/model.ts"
import * as Login from "../../packages/server/src/Login.ts"
import { type Proxy, proxy } from "../../packages/server/test/support/connection.ts"
import { root } from "../../scripts/files.ts"
import { inChromium, type OpenTab } from "../pages/chromium.ts"

const app = join(root, "apps", "billing")
export const polling = { timeout: hangMillis, interval: 10 }

/** The customers that are stored at the start. Their addresses are `ada@example.com` and `bob@example.com`. */
export const [ada, bob] = [1, 2]

const dueAt = DateTime.makeUnsafe("2999-01-01")
export const invoiceOf = (customerId: number, cents: number, status: (typeof Invoice.Type)["status"] = "open") =>
  ({ customerId, cents, status, dueAt, remindAt: dueAt }) as const

/** A process of the billing service. */
export interface Service {
  readonly port: number
  /** Its own address, without the proxy. */
  readonly url: string
  readonly log: () => string
  readonly kill: () => Promise<void>
}

/** What the tests of one file share. Use it only inside hooks and tests. */
export interface Portal {
  readonly open: OpenTab
  /** Runs an Effect on the store of the services. */
  readonly run: <A, E>(effect: Effect.Effect<A, E, Store>) => Promise<A>
  readonly storeUrl: () => string
  /** Starts a service on a free port, until the file's tests end. `undefined` removes a variable. */
  readonly serve: (env?: NodeJS.ProcessEnv) => Promise<Service>
  /** The address of a proxy, which `leadTo` points at a service. */
  readonly site: () => string
  readonly line: () => Proxy
  readonly leadTo: (service: Pick<Service, "port">) => void
  /** Sets the cookie that a link would set, but with any lifetime. Returns a time just before its expiry. */
  readonly setCookie: (page: Page, customerId: number, seconds?: number) => Promise<number>
}

const spawnService = (home: string, variables: NodeJS.ProcessEnv) => {
  const defaults = { WEFT_STORE: "file:billing.weft", HOST: "127.0.0.1", PORT: "0" }
  const env = { ...process.env, ...defaults, ...variables }
  const child = spawn(process.execPath, [join(app, "src", "main.ts")], { cwd: home, env })
  const closed = once(child, "close")
  let log = ""
  for (const output of [child.stdout, child.stderr]) output.on("data", (text) => (log += text))
  const kill = async () => {
    child.kill("SIGKILL")
    await closed
  }
  const started = async (): Promise<Service> => {
    const listening = /Listening on http:\/\/[\d.]+:(\d+)\D/
    await Effect.runPromise(until(() => listening.test(log) || child.exitCode !== null))
    expect(log).toMatch(listening)
    const port = Number(listening.exec(log)![1])
    return { port, url: `http://127.0.0.1:${port}`, log: () => log, kill }
  }
  return { kill, started }
}

const buildPage = (home: string): void => {
  const command: string = JSON.parse(fs.readFileSync(join(app, "package.json"), "utf8")).scripts["build:web"]
  const env = { ...process.env, PATH: `${join(root, "node_modules", ".bin")}:${process.env["PATH"]}` }
  execFileSync("sh", ["-c", command.replace("dist/", `${home}/dist/`)], { cwd: app, env, stdio: "pipe" })
}

export const inPortal = (name: string, register: (portal: Portal) => void, launch?: LaunchOptions): void => {
  const suite = (open: OpenTab) => {
    let home: string
    let store: ManagedRuntime.ManagedRuntime<Store, unknown>
    let line: Proxy
    let port: number
    const kills: Array<() => Promise<void>> = []
    const scope = Scope.makeUnsafe()

    beforeAll(async () => {
      home = fs.mkdtempSync(join(tmpdir(), "weft-portal-"))
      store = ManagedRuntime.make(Store.layer(FileBackend.layer({ path: join(home, "billing.weft") })))
      await store.runPromise(customers.set(ada, new Customer({ name: "Ada", email: "ada@example.com" })))
      await store.runPromise(customers.set(bob, new Customer({ name: "Bob", email: "bob@example.com" })))
      buildPage(home)
      line = await proxy(() => port).pipe(Scope.provide(scope), Effect.runPromise)
    })
    afterAll(async () => {
      await Promise.all([store.dispose(), ...kills.map((kill) => kill())])
      await Effect.runPromise(Scope.close(scope, Exit.void))
      fs.rmSync(home, { recursive: true, force: true })
    })

    const site = () => `http://127.0.0.1:${line.port}`
    register({
      open,
      site,
      run: (effect) => store.runPromise(effect),
      storeUrl: () => `file:${join(home, "billing.weft")}`,
      line: () => line,
      leadTo: (service) => void (port = service.port),
      serve: (env = {}) => {
        const { kill, started } = spawnService(home, env)
        kills.push(kill)
        return started()
      },
      setCookie: async (page, customerId, seconds = 3600) => {
        const timeToLive = seconds * 1000
        const expiry = Date.now() + timeToLive
        const login = Login.withSessions({ name: "customers", identify: Effect.die, permissions: {}, timeToLive })
        const request = HttpServerRequest.fromWeb(new Request(site()))
        const { cookies } = await store.runPromise(
          Effect.provideService(login.logIn(String(customerId)), HttpServerRequest.HttpServerRequest, request)
        )
        const set = Object.values(cookies.cookies).map(({ name, value }) => ({ name, value, url: site() }))
        await page.context().addCookies(set)
        return expiry
      }
    })
  }
  inChromium(name, suite, launch)
}
