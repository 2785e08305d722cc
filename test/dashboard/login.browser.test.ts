/** The login to the dashboard in Chromium, with `weft serve` started as the guide does it. */
import { execFileSync, spawn } from "node:child_process"
import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import * as path from "node:path"
import { createInterface } from "node:readline"
import { type Browser, chromium, type Page } from "playwright-core"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"

const program = path.join(import.meta.dirname, "../../packages/server/src/weft.ts")

/** Starts a server until the test ends. */
const serve = (token: string | undefined) => {
  const args = ["--no-warnings", program, "serve", "memory", "--port", "0", "--http-port", "0", "--json"]
  const child = spawn(process.execPath, args, { env: { ...process.env, WEFT_TOKEN: token } })
  onTestFinished(() => void child.kill())
  return child
}

/** Starts a server, and returns the address of its page. */
const serveDashboard = async (token: string): Promise<string> => {
  for await (const line of createInterface(serve(token).stdout)) return JSON.parse(line).httpUrl
  throw new Error("the server ended")
}

/** Serves another web site until the test ends, and returns its address. */
const serveOtherSite = async (): Promise<string> => {
  const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>Other"))
  onTestFinished(() => void server.close().closeAllConnections())
  await once(server.listen(0, "127.0.0.1"), "listening")
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Submits the form that the browser shows, and returns the status of the response. */
const submit = async (page: Page, token: string): Promise<number> => {
  await page.fill("[name=token]", token)
  const [response] = await Promise.all([page.waitForResponse(/\/login$/), page.click("button")])
  return response.status()
}

it("a server with an empty WEFT_TOKEN does not start", async () => {
  const child = serve("")
  const errors = child.stderr.toArray()
  child.stdout.once("data", () => child.kill())
  expect((await errors).join("")).toContain("A token is empty")
})

describeUnless(missing({ program: "chromium", packages: ["chromium"] }), "the page in Chromium", () => {
  let browser: Browser
  beforeAll(async () => {
    const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
    browser = await chromium.launch({ executablePath })
  })
  afterAll(() => browser.close())

  it.each(["logout", "login"])("a %s ends the browser's previous login, and closes its WebSockets", async (action) => {
    const url = await serveDashboard("secret")
    const context = await browser.newContext()
    onTestFinished(() => context.close())
    context.setDefaultTimeout(hangMillis)
    const page = await context.newPage()
    // The tab stays on the form, because the dashboard would reload itself.
    await page.goto(url)
    const post = (path: string) => context.request.post(`${url}/${path}`, { form: { token: "secret" } })
    await post("login")
    const [cookie] = await context.cookies()
    await page.evaluate(`new Promise((onopen) => {
      window.socket = Object.assign(new WebSocket("${url.replace("http", "ws")}/rpc"), { onopen })
    })`)

    await post(action)
    await expect.poll(() => page.evaluate("socket.readyState === WebSocket.CLOSED"), { timeout: hangMillis }).toBe(true)
    const copy = await fetch(`${url}/rpc`, { method: "POST", headers: { cookie: `${cookie!.name}=${cookie!.value}` } })
    expect(copy.status).toBe(401)
  })

  it("the printed link logs in, but a link with an operator's token does not", async () => {
    const [[line], own] = await Promise.all([
      once(createInterface(serve(undefined).stdout), "line"),
      serveDashboard("a")
    ])
    const { httpUrl, loginUrl } = JSON.parse(line)
    const page = await browser.newPage()
    page.setDefaultTimeout(hangMillis)
    const requested: Array<string> = []
    page.on("request", (request) => requested.push(`${request.method()} ${request.url()}`))
    await page.goto(`${httpUrl}/login#token=of-the-last-start`, { waitUntil: "commit" })
    await page.getByText("Invalid token.").waitFor()
    // The first visit only changes the fragment of that form, and the second has a login already.
    for (const _ of [1, 2]) {
      await page.goto(loginUrl, { waitUntil: "commit" })
      await page.getByText("Nothing is wrong").waitFor()
      expect(page.url()).toBe(`${httpUrl}/`)
    }
    expect(requested.join()).not.toContain(loginUrl.split("=")[1])

    await page.goto(`${own}/login#token=a`)
    expect(await page.inputValue("[name=token]")).toBe("")
    await page.goto(`${own}/#locks`)
    await submit(page, "a")
    await page.waitForURL(`${own}/#locks`)
  })

  it("logs in with the token, keeps separate logins for two servers, and refuses other origins", async () => {
    const [first, second, other] = await Promise.all([
      serveDashboard("secret"),
      serveDashboard("second"),
      serveOtherSite()
    ])
    const page = await browser.newPage()
    page.setDefaultTimeout(hangMillis)
    // This needs a response of the server.
    const awaitData = () => page.getByText("Nothing is wrong").waitFor()

    await page.goto(first)
    expect(await submit(page, "wrong")).toBe(401)
    await page.getByText("Invalid token.").waitFor()
    expect(await submit(page, "secret")).toBe(303)
    await awaitData()

    await page.goto(second)
    expect(await submit(page, "second")).toBe(303)
    await awaitData()
    expect(await (await page.goto(first))!.text()).not.toContain("password")
    await awaitData()

    // The other site has the same host, so the browser sends the cookie. With "no-referrer" it sends `Origin: null`.
    for (const policy of ["origin", "no-referrer"]) {
      await page.goto(other)
      const opens = `new Promise((resolve) => Object.assign(new WebSocket("${first.replace("http", "ws")}/rpc"), {
        onopen: () => resolve(true),
        onerror: () => resolve(false)
      }))`
      expect(await page.evaluate(opens)).toBe(false)
      await page.setContent(`<meta name="referrer" content="${policy}">
        <form method="post" action="${first}/login"><input name="token"><button>Send</button></form>`)
      expect(await submit(page, "secret")).toBe(403)
      await page.waitForURL(/\/login$/)
    }
  })
})
