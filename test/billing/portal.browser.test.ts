/** Two customers use the page of the billing service in Chromium. Two processes serve it from one file. */
import { execFileSync, spawn } from "node:child_process"
import { randomUUID } from "node:crypto"
import { once } from "node:events"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DateTime, Effect, Exit, ManagedRuntime, Option, Scope } from "effect"
import { build } from "esbuild"
import { SignJWT } from "jose"
import { type Browser, chromium, type Page } from "playwright-core"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store, Tx } from "@weft/domain"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis } from "@weft/domain/test/timeouts"
import { customers, invoices } from "../../apps/billing/src/data.ts"
import { Customer, dollars, type Invoice } from "../../apps/billing/src/model.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import { type Proxy, proxy } from "../../packages/server/test/support/connection.ts"
import { root } from "../../scripts/files.ts"

const commits = isFullScale ? 1_000 : 60
const app = join(root, "apps", "billing")
const secret = "only for this test, and 32 letters"
const polling = { timeout: hangMillis, interval: 10 }

/** Ada owns the invoices with even ids, and Bob those with odd ids. */
const [ada, bob] = [1, 2]
const ownerOf = (id: number) => (id % 2 === 0 ? ada : bob)
/** Invoices from here on may be open. Ada's first four pages have all of them, so their sum is what she owes. */
const firstOpenId = 244
/** Invoices from here on change only by a click and by the workers. */
const firstClickedId = 1000

const dueAt = DateTime.makeUnsafe("2999-01-01")
const invoice = (id: number, cents: number, status: (typeof Invoice.Type)["status"]) =>
  ({ customerId: ownerOf(id), cents, status, dueAt, remindAt: dueAt }) as const

/** One state of a page. A row is its number, its amount, and its status or the text of its button. */
interface Shown {
  readonly title: string | undefined
  readonly isBusy: boolean
  readonly rows: ReadonlyArray<readonly [string, string, string]>
}

const readPageScript = `({
  title: document.querySelector("h1")?.textContent,
  isBusy: document.querySelector("[aria-busy=true]") !== null,
  rows: [...document.querySelectorAll("tr")].map((row) => [...row.cells].map((cell) => cell.textContent))
})`
const numberIn = (text: string) => Number(text.replaceAll(/\D/g, ""))

/** Records every state of a page from now on. Returns the function that gives them. */
const record = async (page: Page) => {
  await page.evaluate(`window.states = [${readPageScript}]
    new MutationObserver(() => states.push(${readPageScript}))
      .observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true })`)
  return () => page.evaluate<ReadonlyArray<Shown>>("states")
}

describeUnless(missing({ program: "chromium", packages: ["chromium"] }), "the customers' page in Chromium", () => {
  let home: string
  let browser: Browser
  let store: ManagedRuntime.ManagedRuntime<Store, unknown>
  let servers: ReadonlyArray<ReturnType<typeof serve>> = []
  let line: Proxy
  let port: number
  let log = ""
  const scope = Scope.makeUnsafe()
  const site = () => `http://127.0.0.1:${line.port}`

  const serve = () => {
    const env = { ...process.env, WEFT_STORE: "file:billing.weft", LOGIN_SECRET: secret, HOST: "127.0.0.1", PORT: "0" }
    const child = spawn(process.execPath, [join(app, "src", "main.ts")], { cwd: home, env })
    const closed = once(child, "close")
    let own = ""
    for (const output of [child.stdout, child.stderr])
      output.on("data", (text) => {
        own += text
        return (log += text)
      })
    const listening = /Listening on http:\/\/[\d.]+:(\d+)\D/
    return {
      kill: async () => {
        child.kill("SIGKILL")
        await closed
      },
      port: async () => {
        await expect.poll(() => listening.test(own) || child.exitCode !== null, polling).toBe(true)
        expect(own).toMatch(listening)
        return Number(listening.exec(own)![1])
      }
    }
  }

  beforeAll(async () => {
    home = fs.mkdtempSync(join(tmpdir(), "weft-portal-"))
    store = ManagedRuntime.make(Store.layer(FileBackend.layer({ path: join(home, "billing.weft") })))
    const ids = Array.from({ length: 400 }, (_, i) => i + 1).filter((id) => id % 4 < 2)
    await store.runPromise(invoices.setMany(ids.map((id) => [id, invoice(id, id, id < firstOpenId ? "paid" : "open")])))
    await store.runPromise(customers.set(ada, new Customer({ name: "Ada", email: "ada@example.com" })))
    await store.runPromise(customers.set(bob, new Customer({ name: "Bob", email: "bob@example.com" })))
    servers = [serve(), serve()]
    const command: string = JSON.parse(fs.readFileSync(join(app, "package.json"), "utf8")).scripts["build:web"]
    const env = { ...process.env, PATH: `${join(root, "node_modules", ".bin")}:${process.env["PATH"]}` }
    execFileSync("sh", ["-c", command.replace("dist/", `${home}/dist/`)], { cwd: app, env, stdio: "pipe" })
    line = await Effect.runPromise(
      Scope.provide(
        proxy(() => port),
        scope
      )
    )
    const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
    browser = await chromium.launch({ executablePath })
  })
  afterAll(async () => {
    await Promise.all([browser?.close(), store.dispose(), ...servers.map(({ kill }) => kill())])
    await Effect.runPromise(Scope.close(scope, Exit.void))
    fs.rmSync(home, { recursive: true, force: true })
  })

  /** Opens a browser with cookies of its own. */
  const visitor = async () => {
    port = await servers[0]!.port()
    const page = await (await browser.newContext()).newPage()
    const errors: Array<Error> = []
    page.on("pageerror", (error) => errors.push(error)).setDefaultTimeout(polling.timeout)
    onTestFinished(async () => {
      await page.context().close()
      return expect(errors).toEqual([])
    })
    return page
  }

  /** Sets the cookie that a link would set, but with any lifetime. Returns its expiry. */
  const setCookie = async (page: Page, customerId: number, seconds: number) => {
    const exp = Math.ceil(Date.now() / 1000) + seconds
    const token = new SignJWT({ sub: String(customerId), aud: "cookie", exp, jti: randomUUID() }).setProtectedHeader({
      alg: "HS256"
    })
    await page.context().addCookies([{ name: "login", value: await token.sign(Buffer.from(secret)), url: site() }])
    return exp * 1000
  }

  /** Opens the page with a short login, and runs `then` before that expires. A slow machine gets a longer login. */
  const openBriefly = async (
    page: Page,
    customerId: number,
    then: () => Promise<unknown>,
    seconds = 3
  ): Promise<number> => {
    const expiry = await setCookie(page, customerId, seconds)
    await page.goto(site())
    await page.locator("tr, input").first().waitFor()
    await then()
    return Date.now() < expiry ? expiry : openBriefly(page, customerId, then, seconds * 2)
  }

  const loadFivePages = async (page: Page) => {
    for (let pages = 2; pages <= 5; pages++) {
      await page.getByText("Load more").click()
      await page
        .locator("tr")
        .nth(pages * 10 - 1)
        .waitFor()
    }
  }

  /** Waits until the page's list is a prefix of the stored invoices, and extends at least to `throughId`. */
  const untilListMatchesStore = (page: Page, customerId: number, throughId: number) =>
    expect
      .poll(async () => {
        const range = { from: customerId, through: customerId, reverse: true }
        const stored = await store.runPromise(invoices.by.customer.entries(range))
        const { rows } = await page.evaluate<Shown>(readPageScript)
        const length = Math.max(rows.length, stored.filter(([id]) => id >= throughId).length, 10)
        const expected = stored
          .slice(0, length)
          .map(([id, { cents, status }]) => [`Invoice ${id}`, dollars(cents), status === "open" ? "Pay" : status])
        return expected.join("\n") === rows.join("\n") || { rows, expected }
      }, polling)
      .toBe(true)

  it("logs in by a link, and no call reveals another customer's data", async () => {
    const [adas, page] = [await visitor(), await visitor()]
    // Ada's equal queries are running on the server while Bob tries.
    await setCookie(adas, ada, 3600)
    await adas.goto(site())
    await untilListMatchesStore(adas, ada, Infinity)

    const entryPoints = [join(import.meta.dirname, "intruder.ts")]
    const { outputFiles } = await build({ entryPoints, bundle: true, globalName: "intruder", write: false })
    const { next } = await store.runPromise(
      invoices.by.customer.page({ from: ada, through: ada, reverse: true, limit: 1 })
    )
    const intrude = async () => {
      await page.addScriptTag({ content: outputFiles[0]!.text })
      return page.evaluate<any>(`intruder.intrude({ id: 400, cents: 400 }, ${JSON.stringify(next)})`)
    }

    await page.goto(site())
    await page.getByLabel("Email").fill("bob@example.com")
    const lists = Array.from({ length: 6 }, () => "Unauthenticated")
    expect(await intrude()).toEqual({
      account: "Unauthenticated",
      lists,
      pay: "Unauthenticated",
      map: "Unauthenticated",
      http: 401
    })

    await page.getByText("Send me a link").click()
    const link = /mail to bob@example.com: Log in at \S+(\/login\?token=[\w.-]+)\s/
    await expect.poll(() => log, polling).toMatch(link)
    await page.goto(site() + link.exec(log)![1])
    await untilListMatchesStore(page, bob, Infinity)
    const found = await intrude()
    expect(found).toMatchObject({ account: { name: "Bob" }, pay: "NotOpen", map: expect.any(String), http: 401 })
    const ids: Array<number> = found.lists.flatMap(({ entries = [] }: any) => entries.map(({ id }: any) => id))
    expect(new Set(ids.map(ownerOf))).toEqual(new Set([bob]))

    await page.getByText("Log out").click()
    await page.getByLabel("Email").waitFor()
  })

  it("a logout stops the other tabs of its session on all servers, and no other device", async () => {
    const [tab, device, thief] = [await visitor(), await visitor(), await visitor()]
    for (const page of [tab, device]) await setCookie(page, ada, 3600)
    await thief.context().addCookies(await tab.context().cookies())
    const [otherTab, tabAtOtherServer] = [await tab.context().newPage(), await tab.context().newPage()]
    const pages = [tab, otherTab, tabAtOtherServer, device, thief]
    // Cookies are shared among the ports of a host.
    const otherSite = `http://127.0.0.1:${await servers[1]!.port()}`
    for (const page of pages) {
      await page.goto(page === tabAtOtherServer ? otherSite : site())
      await untilListMatchesStore(page, ada, Infinity)
    }
    // A form on another site sends no cookie, so it can't end the session. It must not hide the session either.
    const forged = await fetch(`${site()}/logout`, { method: "POST", redirect: "manual" })
    expect(forged.headers.getSetCookie()).toEqual([])

    await tab.getByText("Log out").click()
    for (const page of pages.filter((each) => each !== device)) {
      await page.getByLabel("Email").waitFor({ timeout: hangMillis })
      expect((await page.evaluate<Shown>(readPageScript)).rows).toEqual([])
    }
    await thief.reload()
    await thief.getByLabel("Email").waitFor()
    await store.runPromise(invoices.set(400, invoice(400, 12_345, "open")))
    await untilListMatchesStore(device, ada, Infinity)
  })

  it(`never flickers or shows half a transaction in ${commits} commits, while tokens expire and a server is killed`, async () => {
    const seed = Prng.chooseSeed()
    const random = Prng.make(seed)
    const [adas, bobs] = [await visitor(), await visitor()]
    const nextPort = await servers[1]!.port()
    // Ada's cookie is renewed in time, and Bob's is not.
    const adasExpiry = await openBriefly(adas, ada, () => setCookie(adas, ada, 3600))
    await loadFivePages(adas)
    const adasStates = await record(adas)
    let bobsStates!: typeof adasStates
    await openBriefly(bobs, bob, async () => (bobsStates = await record(bobs)))

    const change = () => {
      const id = random.between(180, 440)
      const status = id >= firstOpenId && random.chance(0.6) ? "open" : "paid"
      return random.chance(0.5) ? invoices.remove(id) : invoices.set(id, invoice(id, random.between(1, 9999), status))
    }
    let lastClickedId = firstClickedId
    /** Issues an invoice, and waits for its button. */
    const issue = async () => {
      const id = (lastClickedId += 2)
      await store.runPromise(invoices.set(id, invoice(id, 500, "open")))
      const row = adas.locator("tr", { hasText: `Invoice ${id}` })
      await row.getByText("Pay").waitFor()
      const status = async () => Option.getOrThrow(await store.runPromise(invoices.get(id))).status
      return { row, status, pay: () => row.getByText("Pay").dispatchEvent("click") }
    }
    const changeMany = async (count: number) => {
      for (let done = 0; done < count; done += 10) {
        const [first, second] = [await issue(), await issue()]
        const transactions = Array.from({ length: 10 }, () => Tx.transact(Effect.all([change(), change(), change()])))
        await Promise.all([first.pay().then(second.pay), store.runPromise(Effect.all(transactions))])
        await untilListMatchesStore(adas, ada, firstOpenId - 1)
      }
    }

    await changeMany(commits / 2)
    await bobs.getByLabel("Email").waitFor()
    const bobsRows = (await bobsStates()).flatMap(({ rows }) => rows)
    expect(new Set(bobsRows.map(([id]) => ownerOf(numberIn(id))))).toEqual(new Set([bob]))
    expect((await bobs.evaluate<Shown>(readPageScript)).rows).toEqual([])
    await setCookie(bobs, bob, 3600)
    await bobs.reload()
    await untilListMatchesStore(bobs, bob, Infinity)
    await expect.poll(() => Date.now(), polling).toBeGreaterThan(adasExpiry)

    // The server dies after the commit of one payment, before its response. Another payment finds no server at all.
    const [answerless, offline] = [await issue(), await issue()]
    line.swallowResponses()
    await answerless.pay()
    await expect.poll(answerless.status, polling).not.toBe("open")
    await servers[0]!.kill()
    await adas.getByText("Reconnecting…").waitFor()
    await offline.pay()
    await offline.row.getByText("collecting").waitFor()
    expect(await offline.status()).toBe("open")
    line.cut()
    port = nextPort

    await changeMany(commits / 2)
    await untilListMatchesStore(bobs, bob, Infinity)
    expect(await adas.getByRole("alert").count()).toBe(0)

    // A slow query marks the page as busy, and may then lag behind the other query.
    const states = (await adasStates()).filter(({ isBusy }) => !isBusy)
    expect(states.length).toBeGreaterThan(commits / 10)
    const stages = new Map<number, number>()
    for (const { rows, title = "" } of states) {
      const hint = `WEFT_SEED=${seed}\n${title}\n${rows.join("\n")}`
      const ids = rows.map(([id]) => numberIn(id))
      const own = new Set(ids.filter((id) => ownerOf(id) === ada))
      expect(ids, hint).toEqual([...own].toSorted((a, b) => b - a))
      const owed = rows.reduce((sum, [, amount, status]) => sum + (status === "Pay" ? numberIn(amount) : 0), 0)
      expect(title, hint).toBe(`Ada, you owe ${dollars(owed)}`)
      const now = new Map(rows.map(([id, , status]) => [numberIn(id), ["Pay", "collecting", "paid"].indexOf(status)]))
      expect(
        [...stages].filter(([id, stage]) => !(now.get(id)! >= stage)),
        hint
      ).toEqual([])
      for (const [id, stage] of now) if (id >= firstClickedId) stages.set(id, stage)
    }
  })
})
