/** Opens the dashboard of an empty store in Chromium. Each suite in `suites/` runs on a file, and on the other stores. */
import { mkdtempSync, rmSync } from "node:fs"
import { createServer } from "node:http"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Layer, ManagedRuntime } from "effect"
import * as HttpRouter from "effect/http/HttpRouter"
import { HttpServer } from "effect/http/HttpServer"
import { onTestFinished } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { Sessions, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import type { StoreError } from "@weft/domain/StoreError"
import * as Dashboard from "@weft/server/Dashboard"
import { longLease } from "@weft/domain/test/timeouts"
import { inChromium, type OpenTab } from "../pages/chromium.ts"

export interface Stores {
  /** Names a store that is empty. */
  readonly address: () => string
  /** Each call connects as another process would. */
  readonly open?: (address: string) => Layer.Layer<Backend, StoreError>
}

export const files: Stores = {
  address: () => {
    const directory = mkdtempSync(join(tmpdir(), "weft-operator-"))
    onTestFinished(() => rmSync(directory, { recursive: true }))
    return `file:${join(directory, "shop.weft")}`
  }
}

const starter =
  ({ address, open = Backends.layer }: Stores, openTab: OpenTab) =>
  async (options: Dashboard.Options = { allowAnyone: true }, browser?: Parameters<OpenTab>[0]) => {
    const store = address()
    /** Starts a process of the application, with its own connection. It ends with the test. */
    const process = (name: string) => {
      const layer = Layer.mergeAll(Store.layer(open(store)), Layer.succeed(Sessions.Owner, name), longLease)
      const runtime = ManagedRuntime.make(layer)
      onTestFinished(() => runtime.dispose())
      return runtime
    }
    const routes = HttpRouter.serve(Dashboard.routes({ path: "/weft", ...options }), {
      disableLogger: true,
      disableListenLog: true
    })
    const http = NodeHttpServer.layer(() => createServer({ keepAliveTimeout: 0 }), { host: "127.0.0.1", port: 0 })
    const server = ManagedRuntime.make(routes.pipe(Layer.provideMerge(http), Layer.provide(open(store))))
    onTestFinished(() => server.dispose())
    const { address: bound } = await server.runPromise(HttpServer)
    const url = `http://127.0.0.1:${"port" in bound ? bound.port : 0}/weft`
    const person = await openTab(browser)
    /** Shows a view, such as `jobs?queue=mails`. */
    const visit = (view: string) => person.tab.goto(`${url}/#${view}`)
    return { ...person, service: process("billing on web-1"), process, backend: open(store), url, visit }
  }

export type Start = ReturnType<typeof starter>

/** Registers tests. Each calls `start` for a store, its dashboard and a tab. */
export type Suite = (start: Start) => void

export const describeOperator = (name: string, stores: Stores, ...suites: ReadonlyArray<Suite>): void =>
  inChromium(name, (openTab) => suites.forEach((suite) => suite(starter(stores, openTab))))
