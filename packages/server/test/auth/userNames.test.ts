/** No choice of names makes two users equal, and the name of a login is part of all that a server keeps for a user. */
import { Effect, Layer, Redacted, Result } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { priorityPrefixOf } from "@weft/domain/core/commits/Footprint"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { clientUserOf, heldFor, ownPrefix, userOf } from "@weft/domain/core/sessions/SessionCells"
import * as Prng from "@weft/domain/testing/Prng"
import { type Caller, currentCaller, endUserOf, userNamed } from "../../src/auth/Caller.ts"
import { duplicateProblem } from "../../src/auth/safety.ts"
import { isAnonymous, isEndUser } from "../../src/protocol/connection/userNames.ts"
import * as Login from "../../src/Login.ts"
import * as Permissions from "../../src/Permissions.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { permissions, remote as blog } from "../support/blog.ts"
import { authority, impostor, server } from "../support/certificates.ts"
import { app, portOf, reasonOf, remote, visit } from "../support/endUsers.ts"
import { run, serve, version } from "../support/served.ts"
import { forEver, onSite } from "../support/simulatedSite.ts"

const token = Redacted.make("token")

/** Everyone with a token is the user of that name. */
const loginNamed = (name: string | undefined, granted: Login.Options<never, never>["permissions"] = permissions) =>
  Login.make({
    name,
    authenticate: (request) => Effect.succeed(request.token === undefined ? undefined : forEver(request.token)),
    permissions: granted
  })

it("no choice of names makes two users equal, in their names or in the keys that contain them", () => {
  const seed = Prng.chooseSeed()
  const random = Prng.make(seed)
  const parts = ["login", "login:", "login/", ":", "/", "a", "a:", "%3A", "\0", "\n", "\ud800", "\ufffd"]
  const text = () => Array.from({ length: random.below(4) }, () => random.pick(parts)).join("")
  /** Each returns `undefined` or throws if Weft refuses the names. */
  const kinds: Record<string, (login: string | undefined, user: string) => Caller | undefined> = {
    token: (_, user) => (duplicateProblem({ users: { [user]: token } }) === undefined ? userNamed(user) : undefined),
    anonymous: (login) => endUserOf(loginNamed(login)["~login"], undefined),
    endUser: (login, user) => Effect.runSync(loginNamed(login).as(forEver(user))(currentCaller))
  }
  const owners = new Map([[heldFor(undefined, ""), "the administrator"]])
  const faults: Array<string> = []
  for (let i = 0; i < 10_000; i++) {
    const kind = random.pick(Object.keys(kinds))
    const login = kind === "token" || random.chance(0.3) ? undefined : text()
    const user = kind === "anonymous" ? "" : text()
    const name = Result.getOrUndefined(Result.try(() => kinds[kind]!(login, user)))?.user
    if (name === undefined) continue
    const who = JSON.stringify({ kind, login, user })
    for (const key of [encode([name.toWellFormed()]), heldFor(name, ""), ownPrefix(name), priorityPrefixOf(name)]) {
      if ((owners.get(key) ?? who) !== who) faults.push(`${who} is ${owners.get(key)}`)
      owners.set(key, who)
    }
    const parsed = [isEndUser(name), isAnonymous(name), clientUserOf(heldFor(name, "a")), userOf(`${ownPrefix(name)}a`)]
    if (String(parsed) !== String([kind !== "token", kind === "anonymous", name, name]))
      faults.push(`${who} is misread`)
  }
  expect(faults.slice(0, 3), `WEFT_SEED=${seed}`).toEqual([])
  expect(new Set(owners.values()).size).toBeGreaterThan(1000)
})

it("Login.make refuses a name that is empty, long or has a colon", () => {
  for (const name of ["", "a:b", "x".repeat(65), "\ud800", null, 1])
    expect(() => loginNamed(name as string)).toThrow(RangeError)
})

it("a token or a certificate can't have the name of an end user", () =>
  run(
    Effect.gen(function* () {
      for (const name of ["login:ada", "login/staff:ada", "login:"])
        expect((yield* reasonOf(serve({ users: { [name]: token } })))._tag).toBe("Denied")
      for (const name of ["login", "login/staff", "logins:ada", "svc:login:ada"])
        yield* serve({ users: { [name]: token } })
      const connect = (admin: string) =>
        Effect.flatMap(serve({ tls: { ...server, ca: impostor.cert }, admin }), (port) =>
          version({ url: `wefts://localhost:${port}`, tls: { ca: authority, ...impostor } })
        )
      const reason = yield* reasonOf(connect("ada"))
      expect(reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining("name of an end user") })
      yield* connect("login:ada")
    })
  ))

it("stored permissions, sessions and the audit log have the name of the login", () =>
  run(
    Effect.gen(function* () {
      const granted = { nobody: {}, default: { functions: ["name"], locks: [{ path: "/" }] } }
      const portWith = (name: string | undefined) =>
        Effect.map(
          Layer.build(StoreServer.layerWith(app, { port: 0, audit: true, login: loginNamed(name, granted) })),
          portOf
        )
      // The longest names, in characters that take the most bytes in a key.
      const [login, user] = ["語".repeat(64), "語".repeat(256)]
      const [named, unnamed] = [yield* portWith(login), yield* portWith(undefined)]
      const credentials = Effect.succeed(user)
      const [{ on }, other] = [yield* visit(named, { credentials }), yield* visit(unnamed, { credentials })]
      const name = `login/${login}:${user}`
      expect([yield* on(remote.name({})), yield* other.on(remote.name({}))]).toEqual([name, `login:${user}`])
      yield* Permissions.permissions.set(name, { write: ["notes"] })
      yield* on(remote.tree.write("/a").withLock(remote.notes.set(["a", 1], "")))
      expect((yield* other.on(reasonOf(remote.notes.size)))._tag).toBe("Denied")
      expect((yield* Permissions.audit.values({ limit: 100 })).at(-1)).toMatchObject({ user: name })
      const anonymous = yield* visit(named)
      expect((yield* anonymous.on(reasonOf(remote.notes.size)))._tag).toBe("Unauthenticated")
      yield* Permissions.permissions.set(`login/${login}:`, { functions: ["name"] })
      expect((yield* anonymous.on(reasonOf(remote.name({}))))._tag).toBe("Unauthenticated")
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
  ))

it("one Store refuses a second unnamed login, while the first runs and has another source of users", () =>
  run(
    Effect.gen(function* () {
      const start = (login: Login.Login<any>) => Layer.build(StoreServer.layerWith(app, { port: 0, login }))
      const unnamed = loginNamed(undefined)
      yield* Effect.scoped(start(loginNamed(undefined)))
      const withSameUsers = Login.make({ authenticate: unnamed["~login"].authenticate, permissions: {} })
      yield* Effect.forEach([loginNamed("staff"), unnamed, unnamed, withSameUsers, loginNamed("staff")], start)
      const { reason } = yield* Effect.flip(start(loginNamed(undefined)))
      expect(reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining("give one of them a `name`") })
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
  ))

it.for(["1", "anonymous"])("replicas share the idempotency keys of user %s, and other logins don't", (user) => {
  const authenticate = () => Effect.succeed(user === "anonymous" ? undefined : forEver(user))
  return onSite(authenticate, function* ({ page, serve: serveAs }) {
    const names = { one: "staff", replica: "staff", two: "customers", three: undefined }
    const results = []
    for (const [host, name] of Object.entries(names)) {
      yield* serveAs(host, { login: Login.make({ name, authenticate, permissions }) })
      const { use } = yield* page(user, { servers: [host] })
      results.push(yield* use(blog.like({}, { idempotencyKey: "key" })))
    }
    expect(results).toEqual([1, 1, 2, 3])
  })
})

it.for([
  ["ada", "staff", "connected"],
  ["ada", "customers", "denied"],
  ["anonymous", "staff", "connected"],
  ["anonymous", "customers", "denied"]
] as const)("a client of %s that fails over from the login staff to %s is %s", ([user, name, expected]) => {
  const authenticate = () => Effect.succeed(user === "anonymous" ? undefined : forEver(user))
  return onSite(authenticate, function* ({ page, serve: serveAs }) {
    const { kill } = yield* serveAs("one", { login: Login.make({ name: "staff", authenticate, permissions }) })
    const { state, use } = yield* page(user, { servers: ["one", "two"] })
    yield* use(blog.like({}))
    yield* serveAs("two", { login: Login.make({ name, authenticate, permissions }) })
    kill()
    yield* Effect.sleep(10_000)
    expect(state()).toBe(expected)
    if (expected === "denied") expect((yield* reasonOf(use(blog.likes({})))).message).toContain("another name")
  })
})
