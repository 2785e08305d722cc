/** A task board in Chromium behind nginx, with default settings: offline, during deploys, and when a member is removed. */
import { execFileSync } from "node:child_process"
import { setTimeout as sleep } from "node:timers/promises"
import { Effect, Exit, Scope } from "effect"
import { SignJWT } from "jose"
import { type Browser, chromium } from "playwright-core"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { Tx } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"
import { edits, members, secret, tasksOf } from "./data.ts"
import { startSite } from "./site.ts"

const offlineMillis = isFullScale ? 120_000 : 3_000
const polling = { timeout: hangMillis, interval: 50 }
const team = "red"

type Site = Awaited<ReturnType<typeof startSite>>
type Tab = Awaited<ReturnType<typeof openTab>>

/** Collects what no state of the page may have: an error, a row twice, or a row that is back after it has gone. */
const watchForFaults = `{
  window.faults = new Set()
  const gone = new Set()
  let before = []
  new MutationObserver(() => {
    const ids = [...document.querySelectorAll("li")].map((row) => row.dataset.id)
    for (const alert of document.querySelectorAll("[role=alert]")) faults.add(alert.textContent)
    for (const [i, id] of ids.entries()) if (gone.has(id) || ids.indexOf(id) < i) faults.add(id + " is back or double")
    for (const id of before) if (!ids.includes(id)) gone.add(id)
    before = ids
  }).observe(document, { subtree: true, childList: true, characterData: true })
}`

/** Opens the board for a new member, who has a proxy of their own in front of nginx. */
const openTab = async (browser: Browser, site: Site, user: string, release = 1) => {
  await site.run(members.set([user, team], true))
  const [scope, page] = [Scope.makeUnsafe(), await browser.newPage()]
  onTestFinished(() => page.close().then(() => Effect.runPromise(Scope.close(scope, Exit.void))))
  let isOffline = false
  const line = await proxy(() => (isOffline ? 1 : site.port)).pipe(Scope.provide(scope), Effect.runPromise)
  const url = `http://127.0.0.1:${line.port}`
  const token = new SignJWT({ sub: user }).setProtectedHeader({ alg: "HS256" }).setExpirationTime("8h")
  await page.context().addCookies([{ name: "login", value: await token.sign(secret), url }])
  const received: Array<string> = []
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => received.push(String(payload))))
  page.setDefaultTimeout(polling.timeout)
  await page.addInitScript(watchForFaults)
  await page.goto(`${url}/?team=${team}&release=${release}`)
  await page.locator("ul[aria-busy=false]").waitFor({ state: "attached" })

  const made: Array<string> = []
  /** `what` is "add", "remove" or a column. */
  const edit = async (what: string, id: string) => {
    made.push(`${what} ${id}`)
    if (what !== "add") return page.dispatchEvent(`li[data-id="${id}"] [name=${what}]`, "click")
    await page.fill("input", id)
    await page.press("input", "Enter")
  }
  const setOffline = async (value: boolean) => {
    isOffline = value
    line.cut()
    await page.context().setOffline(value)
  }
  const shown = (selector: string) => expect.poll(() => page.locator(selector).allTextContents(), polling)
  const applied = async () => (await site.run(edits.values())).flatMap(([by, text]) => (by === user ? [text] : []))
  return { applied, edit, line, made, page, received, setOffline, shown, user }
}

/** Makes edits of three functions whose order matters. They leave one task, which is done. */
const work = async ({ edit, made, user }: Tab) => {
  const name = `${String(made.length).padStart(5, "0")}-${user}`
  for (const what of ["add", "doing", "done"]) await edit(what, `${name}-kept`)
  for (const what of ["add", "remove"]) await edit(what, `${name}-removed`)
}

/** Each edit has taken effect once and in its order, and all tabs show the result. */
const expectAllEdits = async (tabs: ReadonlyArray<Tab>) => {
  for (const { applied, made, shown } of tabs) {
    await shown("#pending").toEqual(["0"])
    expect(await applied()).toEqual(made)
  }
  const kept = tabs.flatMap(({ made }) => made.filter((text) => text.startsWith("done ")))
  const rows = kept
    .map((text) => `${text.slice("done ".length)} done`)
    .toSorted()
    .toReversed()
  for (const { page, shown } of tabs) {
    await shown("li span").toEqual(rows)
    await shown("#counts").toEqual([expect.stringMatching(`^0,0,${rows.length}\\b`)])
    expect(await page.evaluate("[...faults]")).toEqual([])
  }
  return rows
}

const lacking =
  missing({ program: "chromium", packages: ["chromium"] }) ?? missing({ program: "nginx", packages: ["nginx"] })

const suite = () => {
  let browser: Browser
  beforeAll(async () => {
    const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
    browser = await chromium.launch({ executablePath })
  })
  afterAll(() => browser?.close())

  /** Ada's tab runs the same release as the servers, and Bob's tab the next release. */
  const start = async () => {
    const site = await startSite()
    return { site, ada: await openTab(browser, site, "ada"), bob: await openTab(browser, site, "bob", 2) }
  }

  it(`loses no edit in ${offlineMillis / 1000} seconds offline`, async () => {
    const { ada, bob } = await start()
    // The outage begins with edits that take effect, and whose responses are lost.
    ada.line.swallowResponses()
    await work(ada)
    await expect.poll(ada.applied, polling).not.toEqual([])
    await ada.setOffline(true)
    await ada.shown("output").toEqual(["reconnecting"])
    const rounds = isFullScale ? 24 : 3
    for (let i = 0; i < rounds; i++) await Promise.all([work(ada), work(bob), sleep(offlineMillis / rounds)])
    await ada.shown("li").toHaveLength(rounds + 1)
    expect(Number(await ada.page.textContent("#pending"))).toBeGreaterThanOrEqual(5 * rounds)
    await ada.setOffline(false)
    await expectAllEdits([ada, bob])
  })

  it("warns before leaving with a pending edit, but not with a pending heartbeat", async () => {
    const ada = await openTab(browser, await startSite(), "ada")
    const warns = () => ada.page.evaluate(`!dispatchEvent(new Event("beforeunload", { cancelable: true }))`)
    await ada.setOffline(true)
    await ada.shown("#pending").not.toEqual(["0"])
    expect(await warns()).toBe(false)
    await ada.edit("add", "task")
    expect(await warns()).toBe(true)
  })

  it("loses no edit in rolling deploys, and old tabs keep their rows when a task moves to a new column", async () => {
    const { ada, bob, site } = await start()
    const workDuringDeploy = async (release: number, connection: string) => {
      const deployed = site.deploy(release).then(() => true)
      do await Promise.all([work(ada), work(bob)])
      while (!(await Promise.race([deployed, sleep(300, false)])))
      for (const { shown } of [ada, bob]) await shown("output").toEqual([connection])
      return expectAllEdits([ada, bob])
    }
    await workDuringDeploy(2, "connected")
    const rows = await workDuringDeploy(3, "outdated")
    const cleo = await openTab(browser, site, "cleo", 3)
    await cleo.edit("review", rows[0]!.split(" ")[0]!)
    await ada.shown("ul[aria-busy=true] span").toEqual(rows)
    await cleo.shown("output").toEqual(["connected"])
  })

  it("sends a removed member no further row", async () => {
    const { ada, bob, site } = await start()
    await work(ada)
    await expectAllEdits([ada, bob])
    const task = { id: "SECRET", title: "SECRET", column: "todo" }
    await site.run(Tx.transact(Effect.andThen(members.remove(["bob", team]), tasksOf(1).set([team, task.id], task))))
    await bob.shown("[role=alert], li").toEqual(["NotMember"])
    await ada.edit("add", "SECRET-2")
    await ada.shown("#pending").toEqual(["0"])
    await bob.page.reload()
    await bob.shown("[role=alert], li").toEqual(["NotMember"])
    expect(ada.received.join()).toContain("SECRET")
    expect(bob.received.join()).not.toContain("SECRET")
  })
}

describeUnless(lacking, "a task board in Chromium behind nginx", suite, { timeout: 600_000 })
