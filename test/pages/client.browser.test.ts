/**
 * Tests the browser client in Chromium: live queries, locks, leases and workflows, with up to two servers of one store over
 * WebSockets.
 */
import { execFileSync } from "node:child_process"
import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { Effect, Layer, ManagedRuntime, Redacted } from "effect"
import { SocketServer } from "effect/socket"
import { type Browser, chromium } from "playwright-core"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import * as ServerWorkflow from "../../packages/server/src/ServerWorkflow.ts"
import * as StoreServer from "../../packages/server/src/StoreServer.ts"
import { bundlePage } from "../../packages/server/test/browser/bundle.ts"
import { Order, signals } from "../../packages/server/test/support/orderApi.ts"
import { orderWorker } from "../../packages/server/test/support/orders.ts"
import { game } from "../../packages/server/test/browser/server.ts"

const token = "secret"

const options = { port: 0, token: Redacted.make(token) }

/** Serves the game, or another API, from a store until the test ends. */
const serveGame = async (backend: Backend["Service"], layer = StoreServer.layerWith(game, options)) => {
  const runtime = ManagedRuntime.make(Layer.provide(layer, Store.layer(Layer.succeed(Backend, backend))))
  onTestFinished(() => runtime.dispose())
  const address = await runtime.runPromise(Effect.map(SocketServer.SocketServer, ({ address }) => address))
  return { url: `ws://127.0.0.1:${"port" in address ? address.port : 0}`, stop: () => runtime.dispose() }
}

describeUnless(missing({ program: "chromium", packages: ["chromium"] }), "a client in Chromium", () => {
  let browser: Browser
  let site: string
  const files = createServer()
  beforeAll(async () => {
    const scripts: Record<string, { code: string }> = {
      "/page.js": await bundlePage(),
      "/orderPage.js": await bundlePage("orderPage.ts")
    }
    files.on("request", ({ url = "" }, response) =>
      url in scripts
        ? response.setHeader("content-type", "text/javascript").end(scripts[url]!.code)
        : response.setHeader("content-type", "text/html").end("<p></p>")
    )
    await once(files.listen(0, "127.0.0.1"), "listening")
    site = `http://127.0.0.1:${(files.address() as AddressInfo).port}`
    const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
    browser = await chromium.launch({ executablePath })
  })
  afterAll(async () => {
    await browser.close()
    files.close().closeAllConnections()
  })

  /** Opens the page. `run` evaluates a call of what `start` has returned. */
  const open = async (urls: ReadonlyArray<string>, given = token, script = "/page.js") => {
    const page = await browser.newPage()
    onTestFinished(() => page.close())
    page.setDefaultTimeout(hangMillis)
    await page.goto(site)
    await page.evaluate(`import("${script}").then(({ start }) => {
      window.app = start(${JSON.stringify(urls)}, "${given}", (text) => (document.querySelector("p").textContent = text))
    })`)
    return {
      run: (call: string) => page.evaluate(`app.${call}`),
      shows: (text: string) => page.getByText(text, { exact: true }).waitFor(),
      text: () => page.textContent("p")
    }
  }

  /** Opens the page, and waits for the first result of its live query. */
  const ready = async (urls: ReadonlyArray<string>) => {
    const page = await open(urls)
    await page.shows("leaders:")
    return page
  }

  it("follows a live query, also after its server has stopped", async () => {
    const backend = MemoryBackend.make()
    const [first, second] = [await serveGame(backend), await serveGame(backend)]
    const [reader, writer] = [await ready([first.url, second.url]), await ready([second.url])]
    await writer.run(`score("ada", 3)`)
    await reader.shows("leaders: ada")
    await first.stop()
    await writer.run(`score("bob", 4)`)
    await reader.shows("leaders: bob, ada")
    expect(await reader.run(`score("cy", 5)`)).toBeUndefined()
    await writer.shows("leaders: cy, bob")
  })

  it("holds a lock, for which another page waits", async () => {
    const { url } = await serveGame(MemoryBackend.make())
    const [holder, waiter] = [await ready([url]), await ready([url])]
    await holder.run(`lock("/a")`)
    await holder.shows("locked /a")
    await waiter.run(`lock("/a/b")`)
    await expect.poll(() => waiter.run("isAnyWaiting()"), { timeout: hangMillis }).toBe(true)
    expect(await waiter.text()).toBe("leaders: ")
    await holder.run("finish()")
    await waiter.shows("locked /a/b")
  })

  it("leases a tuple, which is redelivered to another page unless it is acknowledged", async () => {
    const { url } = await serveGame(MemoryBackend.make())
    const [first, second] = [await ready([url]), await ready([url])]
    await first.run("playMove()")
    await second.run("addMove(7)")
    await first.shows("move 7, returned 0 times")
    await second.run("playMove()")
    await first.run("finish(false)")
    await second.shows("move 7, returned 1 times")
    await second.run("finish()")
    await second.shows("finished")
    expect(await first.run("countMoves()")).toBe(0)
  })

  it("fails with Denied if its token is wrong, and does not retry forever", async () => {
    const { url } = await serveGame(MemoryBackend.make())
    await (await open([url], "wrong")).shows("Denied")
  })

  it("starts, signals and interrupts a workflow, and keeps waiting for it at the next server", async () => {
    const backend = MemoryBackend.make()
    const server = StoreServer.layerWith({ order: ServerWorkflow.make(Order, { signals }) }, options)
    const first = await serveGame(backend, Layer.provide(server, WeftWorkflow.layer()))
    const second = await serveGame(backend, Layer.provide(Layer.merge(server, orderWorker), WeftWorkflow.layer()))
    const page = await open([first.url, second.url], token, "/orderPage.js")
    const paid = await page.run(`order("a")`)
    await expect.poll(() => page.run(`stateOf("${paid}")`), { timeout: hangMillis }).toBe("suspended")
    await first.stop()
    await page.run(`decide("${paid}", "yes")`)
    await page.shows("a: yes for 5")
    await page.run(`decide("${await page.run(`order("b")`)}", "no")`)
    await page.shows("b: refused at 7")
    await page.run(`cancel("${await page.run(`order("c")`)}")`)
    await page.shows("c: interrupted")
  })
})
