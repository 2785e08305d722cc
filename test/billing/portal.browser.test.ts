/** Two customers use the page of the billing service in Chromium. Two processes serve it from one file. */
import { join } from "node:path"
import { Effect, Option } from "effect"
import { build } from "esbuild"
import type { Page } from "playwright-core"
import { beforeAll, expect, it } from "vitest"
import { Tx } from "@weft/domain"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { invoices } from "../../apps/billing/src/data.ts"
import { dollars, type Invoice } from "../../apps/billing/src/model.ts"
import { ada, bob, inPortal, invoiceOf, polling, type Service } from "./portal.ts"

const commits = isFullScale ? 1_000 : 60

/** Ada owns the invoices with even ids, and Bob those with odd ids. */
const ownerOf = (id: number) => (id % 2 === 0 ? ada : bob)
/** Invoices from here on may be open. Ada's first four pages have all of them, so their sum is what she owes. */
const firstOpenId = 244
/** Invoices from here on change only by a click and by the workers. */
const firstClickedId = 1000

const invoice = (id: number, cents: number, status: (typeof Invoice.Type)["status"]) =>
  invoiceOf(ownerOf(id), cents, status)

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
const stageNames = ["Pay", "Not sent yet", "Sending…", "collecting", "paid"]
const numberIn = (text: string) => Number(text.replaceAll(/\D/g, ""))

/** Records every state of a page from now on. Returns the function that gives them. */
const record = async (page: Page) => {
  await page.evaluate(`window.states = [${readPageScript}]
    new MutationObserver(() => states.push(${readPageScript}))
      .observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true })`)
  return () => page.evaluate<ReadonlyArray<Shown>>("states")
}

inPortal("the customers' page in Chromium", ({ leadTo, line, open, run, serve, setCookie, site }) => {
  let servers: readonly [Service, Service]

  beforeAll(async () => {
    const ids = Array.from({ length: 400 }, (_, i) => i + 1).filter((id) => id % 4 < 2)
    await run(invoices.setMany(ids.map((id) => [id, invoice(id, id, id < firstOpenId ? "paid" : "open")])))
    servers = await Promise.all([serve(), serve()])
    leadTo(servers[0])
  })

  const visitor = async () => (await open()).tab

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
        const range = { equals: customerId, reverse: true }
        const stored = await run(invoices.by.customer.entries(range))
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
    await setCookie(adas, ada)
    await adas.goto(site())
    await untilListMatchesStore(adas, ada, Infinity)

    const entryPoints = [join(import.meta.dirname, "intruder.ts")]
    const { outputFiles } = await build({ entryPoints, bundle: true, globalName: "intruder", write: false })
    const { next } = await run(invoices.by.customer.page({ equals: ada, reverse: true, limit: 1 }))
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
    const log = () => servers.map((server) => server.log()).join("\n")
    await expect.poll(log, polling).toMatch(link)
    await page.goto(site() + link.exec(log())![1])
    await page.getByRole("button", { name: "Log in" }).click()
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
    for (const page of [tab, device]) await setCookie(page, ada)
    await thief.context().addCookies(await tab.context().cookies())
    const [otherTab, tabAtOtherServer] = [await tab.context().newPage(), await tab.context().newPage()]
    const pages = [tab, otherTab, tabAtOtherServer, device, thief]
    // Cookies are shared among the ports of a host.
    const otherSite = servers[1].url
    for (const page of pages) {
      await page.goto(page === tabAtOtherServer ? otherSite : site())
      await untilListMatchesStore(page, ada, Infinity)
    }
    // A form on another site sends no cookie, so it can't end the session. It must not hide the session either.
    const forged = await fetch(`${site()}/logout`, { method: "POST", redirect: "manual" })
    expect(forged.headers.getSetCookie()).toEqual([])

    await tab.getByText("Log out").click()
    for (const page of pages.filter((each) => each !== device)) {
      await page.getByLabel("Email").waitFor()
      expect((await page.evaluate<Shown>(readPageScript)).rows).toEqual([])
    }
    await thief.reload()
    await thief.getByLabel("Email").waitFor()
    await run(invoices.set(400, invoice(400, 12_345, "open")))
    await untilListMatchesStore(device, ada, Infinity)
  })

  it(`never flickers or shows half a transaction in ${commits} commits, while tokens expire and a server is killed`, async () => {
    const seed = Prng.chooseSeed()
    const random = Prng.make(seed)
    const [adas, bobs] = [await visitor(), await visitor()]
    // Ada's cookie is renewed in time, and Bob's is not.
    const adasExpiry = await openBriefly(adas, ada, () => setCookie(adas, ada))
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
      await run(invoices.set(id, invoice(id, 500, "open")))
      const row = adas.locator("tr", { hasText: `Invoice ${id}` })
      await row.getByText("Pay").waitFor()
      const status = async () => Option.getOrThrow(await run(invoices.get(id))).status
      const pay = async () => {
        await row.getByText("Pay").dispatchEvent("click")
        await adas.getByText("Pay $5.00").dispatchEvent("click")
      }
      return { row, status, pay }
    }
    const changeMany = async (count: number) => {
      for (let done = 0; done < count; done += 10) {
        const [first, second] = [await issue(), await issue()]
        const transactions = Array.from({ length: 10 }, () => Tx.transact(Effect.all([change(), change(), change()])))
        await Promise.all([first.pay().then(second.pay), run(Effect.all(transactions))])
        await untilListMatchesStore(adas, ada, firstOpenId - 1)
      }
    }

    await changeMany(commits / 2)
    await bobs.getByLabel("Email").waitFor()
    const bobsRows = (await bobsStates()).flatMap(({ rows }) => rows)
    expect(new Set(bobsRows.map(([id]) => ownerOf(numberIn(id))))).toEqual(new Set([bob]))
    expect((await bobs.evaluate<Shown>(readPageScript)).rows).toEqual([])
    await setCookie(bobs, bob)
    await bobs.reload()
    await untilListMatchesStore(bobs, bob, Infinity)
    await expect.poll(() => Date.now(), polling).toBeGreaterThan(adasExpiry)

    // The server dies after the commit of one payment, before its response. Another payment finds no server at all.
    const [answerless, offline] = [await issue(), await issue()]
    line().swallowResponses()
    await answerless.pay()
    await expect.poll(answerless.status, polling).not.toBe("open")
    await servers[0].kill()
    await adas.getByText("Reconnecting…").waitFor()
    await offline.pay()
    await offline.row.getByText("Not sent yet").waitFor()
    expect(await offline.status()).toBe("open")
    line().cut()
    leadTo(servers[1])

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
      const owed = rows.reduce((sum, [, amount, status]) => sum + (status === "paid" ? 0 : numberIn(amount)), 0)
      expect(title, hint).toBe(`Ada, you owe ${dollars(owed)}`)
      const now = new Map(rows.map(([id, , status]) => [numberIn(id), stageNames.indexOf(status)]))
      expect(
        [...stages].filter(([id, stage]) => !(now.get(id)! >= stage)),
        hint
      ).toEqual([])
      for (const [id, stage] of now) if (id >= firstClickedId) stages.set(id, stage)
    }
  })
})
