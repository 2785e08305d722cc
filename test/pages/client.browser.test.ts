/**
 * Tests the browser client in Chromium: live queries, locks and leases, with up to two servers of one store over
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
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import * as StoreServer from "../../packages/server/src/StoreServer.ts"
import { bundlePage } from "../../packages/server/test/browser/bundle.ts"
import { game } from "../../packages/server/test/browser/server.ts"

const token = "secret"

/** Serves the game from a store until the test ends. */
const serveGame = async (backend: Backend["Service"]) => {
  const layer = StoreServer.layerWith(game, { port: 0, token: Redacted.make(token) })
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
    const { code } = await bundlePage()
    files.on("request", ({ url }, response) =>
      url === "/page.js"
        ? response.setHeader("content-type", "text/javascript").end(code)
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
  const open = async (urls: ReadonlyArray<string>, given = token) => {
    const page = await browser.newPage()
    onTestFinished(() => page.close())
    page.setDefaultTimeout(hangMillis)
    await page.goto(site)
    await page.evaluate(`import("/page.js").then(({ start }) => {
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
})
