/** Logins and logouts reach all tabs of a browser, also offline, and leave nothing for the next customer to see. */
import { Effect, Layer, ManagedRuntime } from "effect"
import { SocketServer } from "effect/socket"
import { build } from "esbuild"
import type { Page } from "playwright-core"
import { expect, it, onTestFinished } from "vitest"
import { Store } from "@weft/domain"
import { Login, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { portalApi } from "../../apps/billing/src/portalApi.ts"
import { confirmButton, pay, photograph, rowOf, shows, withPayments } from "./payments.ts"
import { ada, bob, inPortal, polling, type Portal } from "./portal.ts"

const see = (tab: Page, text: string) => tab.getByText(text).first().waitFor()
const press = (tab: Page, name: string) => tab.getByRole("button", { name, exact: true }).click()
const textOf = (tab: Page) => tab.locator("body").innerText()

/** No logout arrives, as if the WebSockets always won the race. */
const blockLogout = (tab: Page) => tab.context().route("**/logout", (route) => route.abort())

/** A tab without a login waits ever longer between its attempts to connect. This makes such a wait endless. */
const stopLongTimers = `{
  const [set, Socket] = [setTimeout, WebSocket]
  let last
  window.WebSocket = function (url) { return (last = new Socket(url)) }
  window.setTimeout = (run, millis) =>
    millis > 1000 && last?.readyState >= Socket.CLOSING ? void (window.waitsForEver = true) : set(run, millis)
}`

/** Opens another page of the application, which has no logout. Without a `token`, it takes that of all tabs. */
const openScript = async (beside: Page, url = "/portal", token?: string) => {
  const contents = `import * as Effect from "effect/Effect"
    import * as AtomRegistry from "effect/reactivity/AtomRegistry"
    import * as Atoms from "../../packages/server/src/Atoms.ts"
    import { portalApi } from "../../apps/billing/src/portalApi.ts"
    const credentials = Effect.sync(() => ${JSON.stringify(token)} ?? localStorage.token)
    const [own, registry] = [Atoms.make(portalApi, "${url}", { credentials }), AtomRegistry.make()]
    const [pay, account] = [own.mutation("pay"), own.query("account", {})]
    window.pay = (id) => registry.get(pay.promise)({ id, cents: id }).catch(({ reason }) => reason._tag)
    window.loadLogout = () => registry.get(own.logout("/logout"))
    window.states = []
    const show = () => {
      const state = registry.get(own.connection)
      if (state !== states.at(-1)) states.push(state)
      const parts = [registry.get(account).value?.name, state, registry.get(own.pendingInOtherTabs), "elsewhere"]
      document.body.textContent = parts.join(" ")
    }
    for (const atom of [own.connection, account, own.pendingInOtherTabs]) registry.subscribe(atom, show, { immediate: true })`
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: import.meta.dirname },
    bundle: true,
    write: false
  })
  const tab = await beside.context().newPage()
  await tab.goto(new URL("/login", beside.url()).href)
  await tab.addScriptTag({ content: outputFiles[0]!.text })
  return tab
}

/** Serves an application with its own login, whose tokens are names. It admits visitors without one. */
const serveOwnLogin = async (origin: string) => {
  const ended = new Set<string>()
  const login = Login.make({
    authenticate: ({ token }) =>
      Effect.succeed(token && !ended.has(token) ? { user: token, expiresAtMillis: Infinity } : undefined),
    permissions: { nobody: { functions: ["*"] } }
  })
  const caller = Effect.match(login.identity, { onFailure: () => "nobody", onSuccess: ({ user }) => user })
  const served = {
    account: ServerQuery.make("account", {
      ...portalApi.account.options,
      run: () => Effect.map(caller, (name) => ({ name, owed: 0 }))
    }),
    myInvoices: ServerQuery.make("myInvoices", { ...portalApi.myInvoices.options, run: () => Effect.never }),
    pay: ServerFunction.make("pay", { ...portalApi.pay.options, run: () => Effect.void })
  }
  const layer = StoreServer.layerWith(served, { port: 0, login, origins: [origin] })
  const runtime = ManagedRuntime.make(Layer.provideMerge(layer, Store.layerMemory))
  onTestFinished(() => runtime.dispose())
  const { address } = await runtime.runPromise(SocketServer.SocketServer)
  const endLogin = (user: string) => {
    ended.add(user)
    return runtime.runPromise(login.disconnect(user))
  }
  return { endLogin, url: `ws://127.0.0.1:${(address as { port: number }).port}` }
}

const suite = (portal: Portal) => {
  const { charged, issue, notOpen, service, visit } = withPayments(portal)

  /** Logs in by a link, as a customer does. */
  const logIn = async (tab: Page, site: string, email: string) => {
    const links = () =>
      [
        ...service()
          .log()
          .matchAll(/Log in at \S+(\/login\S+)\s/g)
      ].map(([, path]) => path!)
    const count = links().length
    await fetch(`${service().url}/login`, { method: "POST", body: new URLSearchParams({ email }) })
    await expect.poll(links, polling).toHaveLength(count + 1)
    await tab.goto(new URL(links().at(-1)!, site).href)
    await press(tab, "Log in")
    await see(tab, "you owe")
  }

  it("a question that is open in one tab charges nothing after a logout in another", async () => {
    const id = await issue()
    const { goOffline, newTab, tab } = await visit()
    const leaving = await newTab()
    await rowOf(tab, id).getByRole("button").click()
    const goOnline = await goOffline()
    await press(leaving, "Log out")
    await rowOf(tab, id).waitFor({ state: "detached" })
    expect([await confirmButton(tab).count(), await textOf(tab)]).toEqual([0, expect.stringMatching(/logg\w+ out/i)])
    goOnline()
    for (const each of [tab, leaving]) await see(each, "Send me a link")
    expect([charged(), await notOpen()]).toEqual([[], []])
  })

  it("a page that ignores the logout sends no call, whether it was made before or after", async () => {
    const [before, after] = [await issue(), await issue()]
    const { goOffline, tab } = await visit()
    const other = await openScript(tab)
    await see(other, "Ada connected")
    await blockLogout(tab)
    const goOnline = await goOffline()
    await see(other, "reconnecting")
    await other.evaluate(`void (window.first = pay(${before}))`)
    await press(tab, "Log out")
    if (await tab.getByRole("dialog").isVisible()) await press(tab, "Log out now")
    await see(tab, "You are not logged out yet")
    goOnline()
    expect(await other.evaluate(`Promise.all([first, pay(${after})])`)).toEqual(["Closed", "Closed"])

    // This page has missed the logout, and knows no route for it. So the server refuses it.
    const late = await openScript(tab)
    expect([await late.evaluate(`pay(${after})`), await notOpen()]).toEqual(["Unauthenticated", []])
    expect(await late.evaluate("loadLogout()")).toBe("sending")
  })

  it("a logout asks before it drops the payment of another tab, and that tab says so", async () => {
    const id = await issue()
    const { goOffline, newTab, tab } = await visit({ viewport: { width: 390, height: 800 } })
    const [leaving, closed] = [await newTab(), await newTab()]
    const goOnline = await goOffline()
    for (const each of [tab, closed]) await pay(each, id)
    await press(leaving, "Log out")
    await see(leaving, "2 payments in other tabs")
    await closed.close()
    await see(leaving, "A payment in another tab")
    await photograph(leaving, "other-tab")
    await press(leaving, "Log out now")
    await see(tab, "A payment was interrupted")
    goOnline()
    await see(tab, "Send me a link")
    await photograph(tab, "interrupted")

    await logIn(leaving, tab.url(), "ada@example.com")
    await shows(tab, id, "Pay")
    expect([await textOf(tab), await notOpen()]).toEqual([expect.stringContaining("A payment was interrupted"), []])
    await pay(tab, id)
    await shows(tab, id, "paid")
    expect(await tab.getByRole("alert").count()).toBe(0)
  })

  it("a tab that opens later learns of the payment that another has not sent", async () => {
    const id = await issue()
    const { newTab, tab } = await visit()
    await tab.evaluate(`void (WebSocket.prototype.send = () => {})`)
    await pay(tab, id)
    const leaving = await newTab()
    await press(leaving, "Log out")
    await see(leaving, "A payment in another tab")
  })

  it.each(["another tab", "a later tab"])("%s completes the logout of a tab that was closed", async (which) => {
    const { goOffline, newTab, tab } = await visit()
    const [site, context] = [tab.url(), tab.context()]
    const copy = await portal.open()
    await copy.tab.context().addCookies(await context.cookies())
    await copy.tab.goto(service().url)
    await copy.see("Ada, you owe")
    const remaining = which === "another tab" ? await newTab() : await context.newPage()
    const goOnline = await goOffline()
    await press(tab, "Log out")
    await see(tab, "You are not logged out yet")
    await tab.close()
    goOnline()
    if (which === "a later tab") await remaining.goto(site)
    await remaining.getByText(/Send me a link|you owe/).waitFor()
    expect(await textOf(remaining)).not.toContain("Ada")
    await copy.see("Send me a link")
    expect(await context.cookies()).toEqual([])
  })

  it("a logout that never arrived does not end the next login", async () => {
    const { goOffline, newTab, tab } = await visit()
    const [site, other] = [tab.url(), await newTab()]
    await blockLogout(tab)
    const goOnline = await goOffline()
    await press(tab, "Log out")
    await see(tab, "You are not logged out yet")
    await tab.close()
    goOnline()
    await logIn(await other.context().newPage(), site, "bob@example.com")
    await see(other, "Bob, you owe")
  })

  it("an unfinished logout and an application on another port leave each other alone", async () => {
    const { network, tab } = await visit()
    const [site, context] = [tab.url(), tab.context()]
    await context.route(`${site}logout`, (route) => route.abort())
    await press(tab, "Log out")
    await see(tab, "You are not logged out yet")
    network.beginOutage("refuses")

    // Browsers share cookies between the ports of a host.
    const other = await context.newPage()
    await other.goto(service().url)
    await other.getByText(/Send me a link|you owe/).waitFor()
    expect(await textOf(other)).toContain("you owe")
    await logIn(other, service().url, "bob@example.com")
    const notes = async () => (await context.cookies()).flatMap(({ name }) => (name.includes("logout") ? name : []))
    expect(await notes()).toEqual([`weft-logout-logout-${new URL(site).port}`])
  })

  it("the next customer sees no invoice of the last one in an alert", async () => {
    const id = await issue()
    const { goOffline, tab } = await visit()
    const goOnline = await goOffline()
    await pay(tab, id)
    await tab.context().clearCookies()
    goOnline()
    await see(tab, "Send me a link")
    await tab.getByRole("alert").waitFor()
    expect(await textOf(tab)).not.toContain(`${id}`)
    await logIn(await tab.context().newPage(), tab.url(), "bob@example.com")
    await see(tab, "Bob, you owe")
    expect(await tab.getByRole("alert").count()).toBe(0)
  })

  it("the next customer sees nothing of the last one's page after Back", async () => {
    const id = await issue()
    const { tab } = await visit()
    await rowOf(tab, id).getByRole("button").click()
    // The capture runs before the listeners of the application, and so shows the page as it was cached.
    await tab.evaluate(`addEventListener("pageshow", () => (window.restored = document.body.innerText), true)`)
    await tab.goto(`${tab.url()}login`)
    await portal.setCookie(tab, bob)
    await tab.evaluate("history.back()")
    const evaluate = (script: string) => () => tab.evaluate(script).catch(() => undefined)
    await expect.poll(evaluate("window.restored"), polling).toBeDefined()
    expect(await tab.evaluate("restored")).not.toMatch(new RegExp(`Ada|${id}`))
    await expect.poll(evaluate("document.body.innerText"), polling).toContain("Bob, you owe")
  })

  it.each([
    ["nobody", "Ada", undefined],
    ["Ada", "Ada", ada],
    ["Ada", "Bob", ada]
  ])("a tab that has shown %s leaves the login form when %s logs in in another", async (_, name, before) => {
    const { tab } = await portal.open()
    if (before !== undefined) await portal.setCookie(tab, before)
    await tab.goto(service().url)
    if (before !== undefined) {
      await see(tab, "Ada, you owe")
      await tab.evaluate(`fetch("/logout", { method: "POST" })`)
    }
    await see(tab, "Send me a link")
    await tab.evaluate(stopLongTimers)
    await tab.waitForFunction("window.waitsForEver")
    await logIn(await tab.context().newPage(), tab.url(), `${name}@example.com`)
    await see(tab, `${name}, you owe`)
  })

  it("an anonymous tab follows a login, but not a tab with a login of its own or a pending call", async () => {
    const { tab } = await portal.open()
    await tab.goto(`${service().url}/login`)
    const { endLogin, url } = await serveOwnLogin(service().url)
    const eve = await openScript(tab, url, "Eve")
    await see(eve, "Eve connected")
    const carl = await openScript(tab, url, "Carl")
    await see(carl, "Carl connected")
    await endLogin("Carl")
    await see(carl, "denied")
    await carl.evaluate(`void pay(1).then((outcome) => (window.outcome = outcome))`)
    const anonymous = await openScript(tab, url)
    await see(anonymous, "nobody connected")

    await tab.evaluate(`localStorage.token = "Ada"`)
    const adas = await openScript(tab, url)
    await see(anonymous, "Ada connected")
    // Messages keep their order. So a tab that shows this call has heard of the login, too.
    await see(adas, "Ada connected")
    await adas.evaluate(`WebSocket.prototype.send = () => {}; void pay(2)`)
    await see(eve, "Eve connected 2 elsewhere")
    await see(carl, "denied 1 elsewhere")
    expect([await eve.evaluate("states"), await carl.evaluate("window.outcome")]).toEqual([
      ["connecting", "connected"],
      undefined
    ])
  })
}

inPortal("the tabs of one browser", suite, { ignoreDefaultArgs: ["--disable-back-forward-cache"] })
