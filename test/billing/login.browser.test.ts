/** Customers log in to the billing service in Chromium, and out again. */
import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { Effect } from "effect"
import { build } from "esbuild"
import { beforeAll, expect, it, onTestFinished } from "vitest"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import { customers } from "../../apps/billing/src/data.ts"
import { Customer } from "../../apps/billing/src/model.ts"
import { weftServe } from "../../packages/server/test/support/serveProcess.ts"
import type { Person } from "../pages/chromium.ts"
import { inPortal, polling, type Service } from "./portal.ts"

/** Logs out as a page without scripts does. */
const postLogout = `document.body.appendChild(
  Object.assign(document.createElement("form"), { method: "post", action: "/logout" })
).submit()`

inPortal("the customers' login in Chromium", ({ leadTo, open, run, serve, site }) => {
  const started: Array<Service> = []
  let first: Service
  let second: Service

  const start = async (env?: NodeJS.ProcessEnv) => {
    const service = await serve(env)
    started.push(service)
    return service
  }

  beforeAll(async () => {
    ;[first, second] = await Promise.all([start(), start()])
  })

  const mailed = () =>
    started.flatMap(({ log }) =>
      [...log().matchAll(/mail to (\S+): Log in at (\S+)\s/g)].map(([, to, url]) => ({ to, url }))
    )

  /** Returns the email that `action` causes, whichever process sends it. */
  const mailAfter = async (action: () => Promise<unknown>) => {
    const known = new Set(mailed().map(({ url }) => url))
    await action()
    const newMail = () => mailed().find(({ url }) => !known.has(url))
    await expect.poll(newMail, polling).toBeDefined()
    const { to, url } = newMail()!
    const { origin, pathname, search } = new URL(url!)
    return { to, origin, path: pathname + search }
  }

  const submitEmail = async ({ press, tab }: Person, email: string) => {
    await tab.getByLabel("Email").fill(email)
    await press("Send me a link")
  }

  const askForLink = (email: string, url = first.url) =>
    mailAfter(() => fetch(`${url}/login`, { method: "POST", body: new URLSearchParams({ email }) }))

  /** Opens a link, and presses its button if it has one. */
  const useLink = async ({ tab }: Pick<Person, "tab">, url: string) => {
    await tab.goto(url)
    const button = tab.getByRole("button", { name: "Log in", exact: true })
    if (await button.isVisible()) await button.click()
  }

  /** Waits for the heading or the login form of a page, and returns the heading. */
  const headingOf = async ({ tab }: Pick<Person, "tab">) => {
    await tab
      .getByText(/you owe|Send me a link/)
      .first()
      .waitFor()
    return (await tab.locator("h1").allTextContents()).join()
  }

  it("a link works once, and its page then offers a new one", async () => {
    const [ada, other] = [await open(), await open()]
    const { path } = await askForLink("ada@example.com")
    await useLink(ada, first.url + path)
    expect(await headingOf(ada)).toContain("Ada")
    await useLink(other, second.url + path)
    expect(await headingOf(other)).toBe("This link no longer works")
    const next = await mailAfter(() => submitEmail(other, "ada@example.com"))
    await useLink(other, second.url + next.path)
    expect(await headingOf(other)).toContain("Ada")
  })

  it("a mail scanner gets no session, and doesn't use the link up", async () => {
    const [scanner, ada] = [await open(), await open()]
    const { path } = await askForLink("ada@example.com")
    await scanner.tab.goto(first.url + path)
    expect(await scanner.tab.context().cookies()).toEqual([])
    await useLink(ada, first.url + path)
    expect(await headingOf(ada)).toContain("Ada")
  })

  it("one of two browsers gets in, if they use a link at the same time in two processes", async () => {
    const people = [await open(), await open()]
    const { path } = await askForLink("ada@example.com")
    await Promise.all(people.map(({ tab }, i) => tab.goto([first, second][i]!.url + path)))
    await Promise.all(people.map(({ press }) => press("Log in")))
    const headings = await Promise.all(people.map(headingOf))
    expect(headings.toSorted()).toEqual([expect.stringContaining("Ada"), "This link no longer works"])
  })

  it("a second click logs in, if the browser has dropped the response to the first", async () => {
    const ada = await open()
    await ada.tab.goto(first.url + (await askForLink("ada@example.com")).path)
    await ada.see("Press the button")
    const status = await ada.tab.evaluate(`fetch("/login/confirm", {
      method: "POST", credentials: "omit", body: new URLSearchParams(new FormData(document.forms[0]))
    }).then((response) => response.status)`)
    expect(status).toBe(200)
    await ada.press("Log in")
    expect(await headingOf(ada)).toContain("Ada")
  })

  it("a second login ends the browser's first session and its connections, and no other device's", async () => {
    const [person, copy, device] = [await open(), await open(), await open()]
    for (const each of [person, device]) {
      await useLink(each, first.url + (await askForLink("ada@example.com")).path)
      await each.see("Ada, you owe")
    }
    await copy.tab.context().addCookies(await person.tab.context().cookies())
    await copy.tab.goto(second.url)
    await copy.see("Ada, you owe")

    const newTab = { tab: await person.tab.context().newPage() }
    await useLink(newTab, first.url + (await askForLink("bob@example.com")).path)
    expect(await headingOf(newTab)).toContain("Bob")
    for (const { tab } of [person, copy]) await tab.getByText("Ada, you owe").waitFor({ state: "detached" })
    for (const { tab } of [copy, device]) await tab.reload()
    expect(await headingOf(copy)).not.toContain("Ada")
    expect(await headingOf(device)).toContain("Ada")
  })

  it("the logout atom sends the cookie to a route on another origin", async () => {
    const cookies: Array<string | undefined> = []
    const route = createServer(({ headers }, response) => {
      cookies.push(headers.cookie)
      response.writeHead(204, { "access-control-allow-origin": first.url, "access-control-allow-credentials": "true" })
      response.end()
    })
    onTestFinished(() => route.close().closeAllConnections())
    await once(route.listen(0, "127.0.0.1"), "listening")
    const url = `http://127.0.0.1:${(route.address() as AddressInfo).port}`
    const contents = `import * as AtomRegistry from "effect/reactivity/AtomRegistry"
      import { client } from "../../apps/billing/web/client.ts"
      AtomRegistry.make().set(client.logout("${url}"))`
    const stdin = { contents, resolveDir: import.meta.dirname }
    const { outputFiles } = await build({ stdin, bundle: true, write: false })
    const { tab } = await open()
    await tab.context().addCookies([{ name: "session", value: "ada", url }])
    await tab.goto(first.url)
    await tab.addScriptTag({ content: outputFiles[0]!.text })
    await expect.poll(() => cookies[0]?.split("; "), polling).toContain("session=ada")
  })

  it("sessions and links outlast their process", async () => {
    const [ada, bob] = [await open(), await open()]
    const before = await start()
    leadTo(before)
    await useLink(ada, site() + (await askForLink("ada@example.com", site())).path)
    await ada.see("Ada, you owe")
    const { path } = await askForLink("bob@example.com", site())
    await before.kill()
    leadTo(await start())
    await ada.tab.reload()
    expect(await headingOf(ada)).toContain("Ada")
    await useLink(bob, site() + path)
    expect(await headingOf(bob)).toContain("Bob")
  })

  it("a link names the real port or PUBLIC_URL, and not the host of the request", async () => {
    // The proxy has another port, which the request's `Host` names.
    leadTo(first)
    const { origin, path } = await askForLink("ada@example.com", site())
    expect(origin).toBe(`http://localhost:${first.port}`)
    const ada = await open()
    await useLink(ada, origin + path)
    expect(await headingOf(ada)).toContain("Ada")

    const configured = await start({ PUBLIC_URL: "https://billing.example/" })
    expect(await askForLink("ada@example.com", configured.url)).toMatchObject({
      origin: "https://billing.example",
      path: expect.stringMatching(/^\/login\?/)
    })
  })

  it.each([
    { id: 11, stored: "zoë@example.com", typed: "Zoë@example.com" },
    { id: 12, stored: "eva@bücher.example", typed: "eva@bücher.example" },
    { id: 13, stored: "Max@Example.com", typed: "  mAX@example.COM " }
  ])("$typed logs in", async ({ id, stored, typed }) => {
    await run(customers.set(id, new Customer({ name: `Customer ${id}`, email: stored })))
    const person = await open()
    await person.tab.goto(first.url)
    const { path, to } = await mailAfter(() => submitEmail(person, typed))
    expect(to).toBe(stored)
    await person.see("Check your inbox")
    await useLink(person, first.url + path)
    expect(await headingOf(person)).toContain(`Customer ${id}`)
  })

  it.each(["", `"><b>ada`])("the form with %j ends on a page that asks again", async (typed) => {
    const person = await open()
    await person.tab.goto(first.url)
    await person.tab.getByLabel("Email").fill(typed)
    // Unlike a click, this skips the browser's own check.
    await person.tab.evaluate(`document.querySelector("[name=email]").form.submit()`)
    await person.see("Check your email address")
    expect(await person.tab.getByLabel("Email").inputValue()).toBe(typed)
    expect((await mailAfter(() => submitEmail(person, "ada@example.com"))).to).toBe("ada@example.com")
  })

  it("a link that an email program has cut ends on a page that offers a new one", async () => {
    const person = await open()
    await person.tab.goto(first.url + (await askForLink("ada@example.com")).path.slice(0, -5))
    expect(await headingOf(person)).toBe("This link no longer works")
  })

  it("while the store hangs, each step says so, and works at the next try", async () => {
    const server = await Effect.runPromise(weftServe("memory"))
    onTestFinished(() => void server.process.kill("SIGKILL"))
    const address = `weft://127.0.0.1:${server.port}`
    const added = customers.set(1, new Customer({ name: "Ada", email: "ada@example.com" }))
    await Effect.runPromise(Effect.provide(added, Store.layer(Backends.layer(address))))
    const { kill, url } = await start({ WEFT_STORE: address })
    onTestFinished(kill)

    const [asking, opening, confirming, leaving] = [await open(), await open(), await open(), await open()]
    await useLink(leaving, url + (await askForLink("ada@example.com", url)).path)
    await leaving.see("Ada, you owe")
    await confirming.tab.goto(url + (await askForLink("ada@example.com", url)).path)
    const { path } = await askForLink("ada@example.com", url)
    await asking.tab.goto(url)
    await asking.see("Send me a link")

    server.process.kill("SIGSTOP")
    await Promise.all([
      submitEmail(asking, "ada@example.com").then(() => asking.see("We can't send you a link now")),
      opening.tab.goto(url + path).then(() => opening.see("Reload this page in a moment")),
      confirming.press("Log in").then(() => confirming.see("We can't log you in now")),
      leaving.tab.evaluate(postLogout).then(() => leaving.see("You may still be logged in"))
    ])
    server.process.kill("SIGCONT")

    await mailAfter(() => asking.press("Try again"))
    await useLink(opening, url + path)
    await confirming.press("Try again")
    await leaving.press("Try again")
    for (const person of [opening, confirming]) expect(await headingOf(person)).toContain("Ada")
    expect(await headingOf(leaving)).not.toContain("Ada")
  })
})
