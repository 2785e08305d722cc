/** `Login.withSessions`, through HTTP. `test/billing/login.browser.test.ts` uses it in a browser. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Clock, Context, Effect, Layer, Schedule, Schema } from "effect"
import { HttpRouter, HttpServer, HttpServerRequest } from "effect/http"
import { NetAddress } from "effect/net"
import { expect, it } from "vitest"
import { DMap, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Backend } from "@weft/domain/Backend"
import { noteServer } from "../../src/auth/loginServers.ts"
import { disconnectLog } from "../../src/auth/needs.ts"
import * as Login from "../../src/Login.ts"
import { hour, skippingClock } from "../support/endUsers.ts"
import { run } from "../support/served.ts"

type Options = Login.SessionOptions<{ readonly plan: string }, never>
type Fields = Record<string, string>

const defaults: Options = { name: "shop", identify: () => Effect.succeed({ plan: "free" }), permissions: {} }
const addresses = [
  "Ada@example.com",
  "bob@example.com",
  "zoë@bücher.example",
  "eva@xn--mller-kva.example",
  "rene\u0301@example.com"
]

const disconnects = DMap.make(disconnectLog, { key: Schema.Int, value: Schema.String, partitionBy: "local" })

/** Serves a login, whose users are named by their address. */
const shop = Effect.fnUntraced(function* (options: Partial<Options> = {}) {
  const login = Login.withSessions({ ...defaults, ...options })
  const mails: Array<{ to: string; link: string }> = []
  const mailer = { isDown: false }
  const routes = login.routes({
    findUser: (typed) =>
      Effect.succeed(
        addresses.filter((email) => email.toLowerCase() === typed).map((email) => ({ user: email, email }))[0]
      ),
    sendLink: (mail) => (mailer.isDown ? Effect.fail("down") : Effect.sync(() => mails.push(mail)))
  })
  const own = HttpRouter.add("*", "/password", login.logIn("carl"))
  const { clock, skipTo } = yield* skippingClock
  const context = yield* HttpRouter.serve(Layer.merge(routes, own)).pipe(
    Layer.provideMerge(NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0 })),
    Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend))),
    Layer.provideMerge(MemoryBackend.layer()),
    Layer.provideMerge(Layer.succeed(Clock.Clock, clock)),
    Layer.build
  )
  const url = HttpServer.formatAddress(Context.get(context, HttpServer.HttpServer).address)

  const request = (path: string, form?: Fields, headers: Fields = {}) =>
    Effect.promise(async () => {
      const post = form && { method: "POST", body: new URLSearchParams(form) }
      const response = await fetch(url + path, { ...post, headers, redirect: "manual" })
      const [setCookie] = response.headers.getSetCookie()
      const { headers: received, status } = response
      return { status, received, setCookie, cookie: setCookie?.split(";")[0] ?? "", text: await response.text() }
    })
  const linkFor = (email: string) =>
    Effect.map(request("/login", { email }), () => new URL(mails.at(-1)!.link).searchParams.get("token")!)
  /** Opens a link, and returns the fields of its form. */
  const openLink = (token: string) =>
    Effect.map(request(`/login?token=${token}`), ({ text }): Fields =>
      Object.fromEntries(text.matchAll(/name="(\w+)" value="(.*?)"/g).map(([, name, value]) => [name, value]))
    )
  const formFor = (email: string) => Effect.flatMap(linkFor(email), openLink)
  const logIn = (email: string, headers?: Fields) =>
    Effect.flatMap(formFor(email), (form) => request("/login/confirm", form, headers))
  const identityOf = (cookie: string) =>
    login["~login"]
      .authenticate({ cookies: Object.fromEntries([cookie.split("=")]), headers: {}, token: undefined, url: "/" })
      .pipe(Effect.provideContext(context))
  const userOf = (cookie: string) => Effect.map(identityOf(cookie), (identity) => identity?.user)
  const skip = (millis: number) => skipTo(clock.currentTimeMillisUnsafe() + millis)
  /** The keys and values of the login's entries as the backend has them, also those that have expired. */
  const cells = Effect.map(
    Context.get(context, Backend).read({ keys: [], ranges: [{ start: "", end: "\xff" }] }),
    ({ ranges }) =>
      ranges[0]!
        .filter(({ key }) => /logins\/shop\/.*[\w-]{43}/s.test(key))
        .map(({ cell, key }) => key + Buffer.from(cell.value?.bytes ?? []))
  )
  const inStore = Effect.provideContext(context)
  return {
    cells,
    inStore,
    login,
    formFor,
    identityOf,
    linkFor,
    logIn,
    mailer,
    mails,
    openLink,
    request,
    skip,
    url,
    userOf
  }
})

type Shop = Effect.Success<ReturnType<typeof shop>>

const inShop = (test: (shop: Shop) => Generator<Effect.Effect<any, unknown>, void, any>, options?: Partial<Options>) =>
  run(Effect.flatMap(shop(options), Effect.fnUntraced(test)))

it("of ten browsers that have opened a link, one logs in", () =>
  inShop(function* ({ linkFor, openLink, request, userOf }) {
    const token = yield* linkFor("bob@example.com")
    const forms = yield* Effect.replicateEffect(openLink(token), 10)
    const responses = yield* Effect.forEach(forms, (form) => request("/login/confirm", form), { concurrency: 10 })
    expect(responses.map(({ status }) => status).toSorted()).toEqual([303, ...Array(9).fill(410)])
    const users = yield* Effect.forEach(responses, ({ cookie }) => userOf(cookie))
    expect(users.filter(Boolean)).toEqual(["bob@example.com"])
    expect((yield* request(`/login?token=${token}`)).status).toBe(410)
  }))

it("a form that is posted again gets the same session, until that ends", () =>
  inShop(function* ({ formFor, request, userOf }) {
    const form = yield* formFor("bob@example.com")
    // Whoever knows only the link could guess such a nonce.
    expect((yield* request("/login/confirm", { ...form, nonce: "" })).status).toBe(410)
    const { cookie } = yield* request("/login/confirm", form)
    expect((yield* request("/login/confirm", form, { cookie })).cookie).toBe(cookie)
    expect(yield* userOf(cookie)).toBe("bob@example.com")
    expect((yield* request("/logout", {}, { cookie })).setCookie).toContain("Max-Age=0")
    expect(yield* userOf(cookie)).toBeUndefined()
    expect((yield* request("/login/confirm", form)).status).toBe(410)
  }))

it("a login ends the browser's previous session, unless it fails", () =>
  inShop(function* ({ formFor, logIn, request, userOf }) {
    const [first, device] = [yield* logIn("bob@example.com"), yield* logIn("bob@example.com")]
    const wrong = { ...(yield* formFor("ada@example.com")), token: "wrong" }
    yield* request("/login/confirm", wrong, { cookie: first.cookie })
    expect(yield* userOf(first.cookie)).toBe("bob@example.com")
    const second = yield* logIn("ada@example.com", { cookie: first.cookie })
    const third = yield* request("/password", {}, { cookie: second.cookie })
    const users = yield* Effect.forEach([first, second, third, device], ({ cookie }) => userOf(cookie))
    expect(users).toEqual([undefined, undefined, "carl", "bob@example.com"])
  }))

it("endSessions ends the sessions and links of one user, who can then log in again", () =>
  inShop(function* ({ formFor, inStore, logIn, login, request, userOf }) {
    const browsers = yield* Effect.forEach(["bob", "bob", "ada"], (name) => logIn(`${name}@example.com`))
    const users = Effect.forEach(browsers, ({ cookie }) => userOf(cookie))
    const [bobs, adas] = [yield* formFor("bob@example.com"), yield* formFor("ada@example.com")]
    const end = login.endSessions("bob@example.com")
    yield* inStore(Effect.flip(Tx.transact(Effect.andThen(end, Effect.fail("rolled back")))))
    expect(yield* users).toEqual(["bob@example.com", "bob@example.com", "Ada@example.com"])
    yield* inStore(end)
    expect(yield* users).toEqual([undefined, undefined, "Ada@example.com"])
    expect(yield* inStore(disconnects.values())).toEqual(["login/shop:bob@example.com"])
    expect((yield* request("/login/confirm", bobs)).status).toBe(410)
    expect((yield* request("/login/confirm", adas)).status).toBe(303)
    expect(yield* userOf((yield* logIn("bob@example.com")).cookie)).toBe("bob@example.com")
  }))

it("endSessions refuses a missing or a full name, unless a user has that name", () =>
  inShop(function* ({ inStore, logIn, login, userOf }) {
    const { cookie } = yield* logIn("bob@example.com")
    for (const name of ["login/shop:bob@example.com", undefined as never])
      expect(yield* inStore(Effect.flip(login.endSessions(name)))).toMatchObject({ reason: { _tag: "InvalidInput" } })
    const request = HttpServerRequest.fromWeb(new Request("http://localhost/", { method: "POST" }))
    for (const name of ["login/shop:bob@example.com", "x".repeat(5000)]) {
      const response = yield* inStore(
        Effect.provideService(login.logIn(name), HttpServerRequest.HttpServerRequest, request)
      )
      expect(response.status).toBe(303)
    }
    yield* inStore(Effect.andThen(login.endSessions("login/shop:bob@example.com"), login.endSessions("nobody")))
    expect(yield* userOf(cookie)).toBe("bob@example.com")
  }))

it("endSessions in another store reaches the store of the server", () =>
  inShop(function* ({ inStore, logIn, login, userOf }) {
    const { cookie } = yield* logIn("bob@example.com")
    const elsewhere = Effect.provide(Tx.transact(login.endSessions("bob@example.com")), Store.layerMemory, {
      local: true
    })
    yield* Effect.scoped(Effect.andThen(inStore(noteServer(login["~login"])), elsewhere))
    expect(yield* userOf(cookie)).toBeUndefined()
  }))

it("a form that is posted again ends the session that the browser has got meanwhile", () =>
  inShop(function* ({ formFor, logIn, request, userOf }) {
    const form = yield* formFor("bob@example.com")
    yield* request("/login/confirm", form) // The browser does not get this response.
    const ada = yield* logIn("ada@example.com")
    const bob = yield* request("/login/confirm", form, { cookie: ada.cookie })
    expect([yield* userOf(ada.cookie), yield* userOf(bob.cookie)]).toEqual([undefined, "bob@example.com"])
  }))

it("a script's logout gets no redirect, because the start page may be missing or need a login", () =>
  inShop(function* ({ logIn, request, userOf }) {
    const headers = { cookie: (yield* logIn("bob@example.com")).cookie, accept: "application/json" }
    const { setCookie, status } = yield* request("/logout", {}, headers)
    expect([status, yield* userOf(headers.cookie)]).toEqual([204, undefined])
    expect(setCookie).toContain("Max-Age=0")
    expect((yield* request("/logout", {}, { ...headers, cookie: "" })).status).toBe(204)
  }))

it("a flood of requests sends a user five links, until one is used or 15 minutes have passed", () =>
  inShop(
    function* ({ mails, openLink, request, skip }) {
      const ask = (email: string) =>
        Effect.map(request("/login", { email }), ({ status, text }) => status + text.replace(email, ""))
      const flood = Effect.replicateEffect(ask("bob@example.com"), 7)
      const pages = [...(yield* flood), yield* ask("ada@example.com"), yield* ask("nobody@example.com")]
      expect([mails.length, new Set(pages).size]).toEqual([6, 1])
      yield* request("/login/confirm", yield* openLink(new URL(mails[0]!.link).searchParams.get("token")!))
      yield* flood
      expect(mails).toHaveLength(7)
      yield* Effect.andThen(skip(hour / 4), flood)
      expect(mails).toHaveLength(12)
    },
    { linkTimeToLive: "7 days" }
  ))

it("without `origin`, a visitor from elsewhere is not sent a link to localhost", () =>
  inShop(function* ({ mails, request }) {
    const askFrom = (origin: string, email = "bob@example.com") =>
      Effect.map(request("/login", { email }, { origin, "sec-fetch-site": "same-origin" }), ({ status }) => status)
    for (const email of ["bob@example.com", "nobody@example.com"])
      expect(yield* askFrom("https://shop.example", email)).toBe(503)
    expect(mails).toEqual([])
    for (const local of ["http://localhost:5173", "http://shop.localhost", "http://127.0.0.1", "http://[::1]", "null"])
      expect(yield* askFrom(local)).toBe(200)
  }))

it.each([
  { options: {}, link: hour / 4, session: 8 * hour },
  { options: { linkTimeToLive: "1 hour", timeToLive: "30 days" } as const, link: hour, session: 720 * hour }
])("with $options, links and sessions expire, and leave the store", ({ link, options, session }) =>
  inShop(function* ({ cells, formFor, logIn, request, skip, userOf }) {
    const [early, late] = [yield* formFor("bob@example.com"), yield* formFor("bob@example.com")]
    yield* skip(link * 0.5)
    const { cookie } = yield* request("/login/confirm", early)
    yield* skip(link * 0.5)
    expect((yield* request("/login/confirm", late)).text).toContain("Ask for a new one")
    yield* logIn("ada@example.com")
    yield* skip(session - link)
    expect(yield* userOf(cookie)).toBe("bob@example.com")
    expect(yield* cells).not.toEqual([])
    yield* skip(link)
    expect(yield* userOf(cookie)).toBeUndefined()
    yield* Effect.repeat(Effect.andThen(skip(hour), cells), {
      until: (left) => left.length === 0,
      schedule: Schedule.spaced(1)
    })
  }, options)
)

it("nothing in the store is a link or a cookie", () =>
  inShop(function* ({ cells, linkFor, logIn }) {
    const { cookie } = yield* logIn("bob@example.com")
    const tokens = [yield* linkFor("ada@example.com"), ...cookie.split("=")[1]!.split(".")]
    const stored = (yield* cells).join()
    expect(stored).toMatch(/links.*Ada@.*sessions.*bob@/s)
    for (const token of tokens) expect(stored).not.toContain(token)
  }))

it("`identify` adds fields, or keeps a user out", () =>
  inShop(
    function* ({ identityOf, logIn }) {
      const [ada, bob] = [yield* logIn("ada@example.com"), yield* logIn("bob@example.com")]
      expect(yield* identityOf(ada.cookie)).toMatchObject({ user: "Ada@example.com", plan: "gold", roles: ["staff"] })
      expect(yield* identityOf(bob.cookie)).toBeUndefined()
    },
    { identify: (user) => Effect.succeed(user.startsWith("Ada") ? { plan: "gold", roles: ["staff"] } : undefined) }
  ))

it("an address is found as people type it, and the mail goes to the stored one", () =>
  inShop(function* ({ mails, request }) {
    const typed = [" aDA@Example.com\t", "ZOE\u0308@bücher.example", "zoë@xn--bcher-kva.example", "eva@müller.example"]
    for (const email of [...typed, "rené@example.com", "nobody@example.com"])
      expect((yield* request("/login", { email })).text).toContain("Check your inbox")
    expect(mails.map(({ to }) => addresses.indexOf(to))).toEqual([0, 2, 2, 3, 4])
  }))

it("a malformed form gets a page with the form", () =>
  inShop(function* ({ request }) {
    const emails = ["", "ada", "a b@example.com", "a\0@example.com", `${"a".repeat(250)}@example.com`, "<b>"]
    for (const form of [{}, ...emails.map((email) => ({ email }))]) {
      const { status, text } = yield* request("/login", form)
      expect([status, text.includes("Send me a link"), text.includes("<b>")]).toEqual([400, true, false])
    }
    expect((yield* request("/login/confirm", {})).text).toContain("Send me a link")
    expect(yield* request("/login")).toMatchObject({ status: 200, text: expect.stringContaining("Send me a link") })
    expect(yield* request("/logout", {})).toMatchObject({ status: 303, setCookie: undefined })
  }))

it("if `sendLink` fails, no link is stored, and the page offers to try again", () =>
  inShop(function* ({ cells, mailer, request }) {
    mailer.isDown = true
    const { status, text } = yield* request("/login", { email: "bob@example.com" })
    expect([status, yield* cells]).toEqual([503, []])
    expect(text).toContain(`value="bob@example.com"><button>Try again`)
  }))

it("a form from another origin changes nothing", () =>
  inShop(function* ({ formFor, logIn, request, url, userOf }) {
    const { cookie } = yield* logIn("bob@example.com", { origin: url })
    const form = { ...(yield* formFor("ada@example.com")), email: "ada@example.com" }
    for (const from of [{ "sec-fetch-site": "same-site" }, { origin: "http://other.example" }, { origin: "null" }])
      for (const path of ["/login", "/login/confirm", "/logout", "/password"])
        expect((yield* request(path, form, { cookie, ...from })).status).toBe(403)
    expect(yield* userOf(cookie)).toBe("bob@example.com")
    // A link comes from another site, and a proxy may change `Host`.
    expect((yield* request("/login", undefined, { "sec-fetch-site": "cross-site" })).status).toBe(200)
    const proxied = { "sec-fetch-site": "same-origin", origin: "https://shop.example" }
    expect((yield* request("/login/confirm", form, proxied)).status).toBe(303)
  }))

it("the cookie is secure unless its page lacks HTTPS, and no cache or other site learns a link", () =>
  inShop(function* ({ linkFor, logIn, request, url }) {
    expect((yield* logIn("bob@example.com")).setCookie).toMatch(
      /^login-shop=\S+; Path=\/; HttpOnly; Secure; SameSite=Lax$/
    )
    expect((yield* logIn("bob@example.com", { origin: url })).setCookie).not.toContain("Secure")
    const { received } = yield* request(`/login?token=${yield* linkFor("bob@example.com")}`)
    expect(Object.fromEntries(received)).toMatchObject({
      "cache-control": "no-store",
      "referrer-policy": "strict-origin"
    })
  }))

it("`layout` makes the document", () =>
  inShop(
    function* ({ request }) {
      expect((yield* request("/login")).text).toMatch(/^Shop: Log in<h1>/)
    },
    { layout: ({ body, title }) => `Shop: ${title}${body}` }
  ))

/** Returns the origin of a link from a server that claims this address. It opens no socket. */
const originOfLinks = async (address: NetAddress.SocketAddress, origin?: string) => {
  const links: Array<string> = []
  const routes = Login.withSessions(defaults).routes({
    origin,
    findUser: (email) => Effect.succeed({ user: email, email }),
    sendLink: ({ link }) => Effect.sync(() => links.push(link))
  })
  const server = Layer.succeed(HttpServer.HttpServer, HttpServer.make({ address, serve: () => Effect.void }))
  const app = HttpRouter.toWebHandler(Layer.provide(routes, [server, Store.layerMemory]), { disableLogger: true })
  const headers = { host: "other.example", ...(origin && { origin: "http://other.example" }) }
  const form = { method: "POST", body: new URLSearchParams({ email: "a@b" }), headers }
  await app.handler(new Request("http://other.example/login", form)).finally(app.dispose)
  return links[0]!.split("/login?")[0]
}

it("links name `origin`, or else the server's address", async () => {
  const at = NetAddress.inetAddressFromStringUnsafe
  for (const local of ["127.0.0.1:81", "0.0.0.0:81", "[::]:81"])
    expect(await originOfLinks(at(local))).toBe("http://localhost:81")
  expect(await originOfLinks(at("192.0.2.1:81"))).toBe("http://192.0.2.1:81")
  expect(await originOfLinks(at("0.0.0.0:81"), "https://Shop.example/")).toBe("https://shop.example")
  for (const origin of ["", "shop.example", "ftp://shop.example", "https://shop.example/app"])
    await expect(originOfLinks(at("0.0.0.0:81"), origin)).rejects.toThrow("a scheme and a host")
  await expect(originOfLinks(NetAddress.unixPathAddress("/shop.sock"))).rejects.toThrow("a scheme and a host")
})

it("refuses invalid options", () => {
  for (const wrong of [{ name: "a b" }, { name: undefined }, { timeToLive: Infinity }, { linkTimeToLive: 0 }])
    expect(() => Login.withSessions({ ...defaults, ...wrong } as Options)).toThrow(RangeError)
  expect(() => Login.withSessions({ ...defaults, secret: "" } as Options)).toThrow("secret")
  expect(() => Login.withSessions(defaults).routes({ orign: "" } as never)).toThrow("orign")
})
