/** Requests for locks share a commit, and so do releases. Each caller still gets what it would get alone. */
import { Array, Effect, Exit, Fiber, Latch, Option, Redacted } from "effect"
import { expect, it } from "vitest"
import { Lock, Store } from "@weft/domain"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { lockName } from "@weft/domain/core/reports/Stats"
import { limitExceeded } from "@weft/domain/internal/errors"
import { endSession, lockRequests } from "../../../src/admin/processes.ts"
import { administrator } from "../../../src/admin/Viewer.ts"
import * as Collections from "../../../src/Collections.ts"
import * as Permissions from "../../../src/Permissions.ts"
import { tokenOf } from "../../client/simulation/Cluster.ts"
import { type SimulatedApi, withApi } from "../../support/simulatedApi.ts"

const api = { locks: Lock.make("locks") }
const { locks } = Collections.remote(api)
const all = Array.range(0, 19)

type Work<A = unknown> = Effect.Effect<A, unknown, Collections.Remote>
const together = <A>(call: (n: number) => Work<A>) => Effect.forEach(all, call, { concurrency: "unbounded" })
const briefly = (path: string) => locks.write(path).withLock(Effect.sleep(20))
const tagOf = (exit: Exit.Exit<unknown, any>) => {
  const error = Option.getOrUndefined(Exit.findErrorOption(exit))
  return error?.reason._tag ?? "ok"
}

const open = Effect.fnUntraced(function* (given: SimulatedApi) {
  /** `before` runs once, ahead of the next commit of many requests. */
  const seen = { commits: [] as Array<CommitRequest>, before: Effect.void as Effect.Effect<unknown, any> }
  const store = yield* given.serve("one", 1, (backend) => ({
    ...backend,
    commit: (requests) =>
      Effect.suspend(() => {
        const { before } = seen
        const isShared = requests.some(({ writes }) => writes.length > all.length)
        if (isShared) seen.before = Effect.void
        seen.commits.push(...requests.filter(({ writes }) => writes.length > 0))
        return Effect.andThen(isShared ? before : Effect.void, backend.commit(requests))
      })
  }))
  const allowed = { locks: [{ tree: "locks", path: "/own" }] }
  yield* Effect.provideService(Permissions.permissions.set("client", allowed), Store, store)
  const client = yield* given.connect("one")
  yield* client.use(briefly("/own"))
  // After a burst, the next is a batch from its first call.
  yield* Effect.andThen(client.use(together((n) => briefly(`/own/${n}`))), Effect.sleep(50))
  seen.commits.length = 0
  /** Locks a path in another process, until the returned effect runs. */
  const holdElsewhere = Effect.fnUntraced(function* (path: string) {
    const [isHeld, mayEnd] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    yield* Effect.forkDetach(given.local(api.locks.write(path).withLock(Effect.andThen(isHeld.open, mayEnd.await))))
    return yield* Effect.as(isHeld.await, mayEnd.open)
  })
  const tickets = Effect.map(Effect.delay(given.local(api.locks.status), 50), (status) =>
    status.flatMap(({ mode, path, state }) => (mode === "X" ? `${path.at(-1)} ${state}` : []))
  )
  return { ...given, ...client, holdElsewhere, seen, store, tickets }
})

const withClient = (test: (given: Effect.Success<ReturnType<typeof open>>) => Effect.fn.Return<void, unknown, any>) =>
  withApi(
    api,
    function* (given) {
      return yield* test(yield* open(given))
    },
    {
      user: "client",
      store: { reportInterval: "1 hour" },
      server: { token: Redacted.make("administrator"), users: { client: Redacted.make(tokenOf("client")) } }
    }
  )

it("free locks take one commit, their releases another, and reports count each", () =>
  withClient(function* ({ seen, store, tickets, use }) {
    const tally = store.engine.reporter!.tally("lock", lockName("locks", ["own", "3"]))
    const calls = () => tally.take({ process: "", atMillis: 0, monotonicMillis: 0 })?.calls
    calls()
    yield* use(together((n) => briefly(`/own/${n}`)))
    expect([yield* tickets, seen.commits.map(({ durability }) => durability)]).toEqual([[], [undefined, "relaxed"]])
    expect(calls()).toBe(all.length)
  }))

it("requests of one batch that conflict are granted in their order, with rising tokens", () =>
  withClient(function* ({ use }) {
    const [events, tokens] = [[] as Array<string>, [] as Array<number>]
    const hold = Effect.fnUntraced(function* (n: number) {
      const { token } = yield* (n === 1 || n === 2 ? locks.read("/own/a") : locks.write(`/own/${n < 4 ? "a" : n}`))
        .scoped
      if (n >= 4) return
      events.push(`+${n}`)
      if (n % 3 === 0) tokens.push(token)
      yield* Effect.sleep(20 + n)
      events.push(`-${n}`)
    }, Effect.scoped)
    yield* use(together(hold))
    expect(events.join(" ")).toBe("+0 -0 +1 +2 -1 -2 +3 -3")
    expect(tokens[1]).toBeGreaterThan(tokens[0]!)
  }))

it("requests of one batch that conflict are queued promptly, for a path that the cache does not know", () =>
  withClient(function* ({ local, seen, start }) {
    yield* start(together(() => locks.write("/own/new").withLock(Effect.never)))
    yield* Effect.sleep(100)
    const status = yield* local(api.locks.status)
    expect(status.filter(({ mode }) => mode === "X")).toHaveLength(all.length)
    expect(seen.commits[0]!.writes).toHaveLength(6 * all.length)
  }))

it("a request for a lock that is taken waits in the queue, and its commit does not depend on the holder", () =>
  withClient(function* ({ holdElsewhere, seen, start, tickets }) {
    const release = yield* holdElsewhere("/own/7")
    const fiber = yield* start(together((n) => briefly(`/own/${n}`)))
    yield* Effect.sleep(100)
    expect(yield* tickets).toEqual(["7 holds", "7 waits"])
    expect(seen.commits[0]!.ranges.flatMap(({ entries = [] }) => entries)).toHaveLength(all.length)
    yield* Effect.andThen(release, Fiber.join(fiber))
  }))

it("after a conflict, the requests queue without reading tickets, and only the free ones are granted", () =>
  withClient(function* ({ holdElsewhere, seen, start, tickets }) {
    seen.before = holdElsewhere("/own/7")
    yield* start(together((n) => briefly(`/own/${n}`)))
    yield* Effect.sleep(200)
    expect(yield* tickets).toEqual(["7 holds", "7 waits"])
    const [first, second] = seen.commits
    expect([first!.ranges.length > all.length, second!.ranges.length]).toEqual([true, all.length])
  }))

it("a request that does not wait is not queued for a lock that is taken", () =>
  withClient(function* ({ holdElsewhere, seen, use }) {
    yield* Effect.asVoid(holdElsewhere("/own/7"))
    const found = yield* use(together((n) => locks.write(`/own/${n}`).withLockIfFree(Effect.succeed(n))))
    expect(Array.getSomes(found)).toEqual(all.filter((n) => n !== 7))
    // Each has a cleanup action, a record and three tickets, and deletes the record before it.
    expect(seen.commits[0]!.writes).toHaveLength(6 * (all.length - 1))
  }))

it("a request that is denied or invalid fails alone", () =>
  withClient(function* ({ seen, use }) {
    const wrong = [
      locks.write("/other"),
      locks.read("/other"),
      locks.write(`/own${"/x".repeat(1300)}`),
      locks.request({ read: ["/own/a"], write: ["/other"] })
    ]
    const exits = yield* use(together((n) => Effect.exit((wrong[n] ?? locks.write(`/own/${n}`)).withLock(Effect.void))))
    expect(exits.map(tagOf)).toEqual(["Denied", "Denied", "LimitExceeded", "Denied", ...all.slice(4).map(() => "ok")])
    expect(seen.commits[0]!.writes).toHaveLength(6 * (all.length - wrong.length))
  }))

it("callers that hold locks still find their deadlock", () =>
  withClient(function* ({ use }) {
    const both = Effect.fnUntraced(function* (n: number) {
      yield* locks.write(`/own/${n}`).scoped
      yield* locks.write(n < 2 ? `/own/${1 - n}` : `/own/second ${n}`).scoped
    }, Effect.scoped)
    const exits = yield* use(together((n) => Effect.exit(both(n))))
    expect(exits.map(tagOf).filter((tag) => tag !== "ok")).toEqual(["Deadlock"])
  }))

it("a batch that is sent again queues each request once", () =>
  withClient(function* ({ host, network, start, tickets }) {
    const heal = network.partition((_, to) => to === host.name)
    yield* start(together((n) => locks.write(`/own/${n}`).withLock(Effect.never)))
    yield* Effect.sleep(50)
    network.cut(host)
    heal()
    yield* Effect.sleep(1000)
    expect(yield* tickets).toEqual(all.map((n) => `${n} holds`).toSorted())
  }))

it("if the store refuses the shared commit, each request has its own", () =>
  withClient(function* ({ seen, tickets, use }) {
    seen.before = Effect.fail(limitExceeded("too long", { limit: "requestBytes", max: 1, actual: 2 }))
    yield* use(together((n) => briefly(`/own/${n}`)))
    expect([yield* tickets, seen.commits.length > all.length]).toEqual([[], true])
  }))

it("status and the operator's list show the requests of one commit in their order", () =>
  withClient(function* ({ local, start }) {
    const request = (n: number) => locks.request({ [n % 2 === 0 ? "read" : "write"]: ["/own"] }, { owner: `${n}` })
    yield* start(together((n) => request(n).withLock(Effect.never)))
    yield* Effect.sleep(100)
    const status = (yield* local(api.locks.status)).filter(({ path }) => path.length > 0)
    for (const listed of [status, yield* local(lockRequests(administrator))])
      expect(listed.map(({ owner }) => Number(owner))).toEqual(all)
  }))

it("an operator does not end a session that has released the lock, and holds another of the same commit", () =>
  withClient(function* ({ local, start }) {
    yield* start(together((n) => locks.write("/own").withLock(n === 0 ? Effect.sleep(200) : Effect.never)))
    const holder = Effect.map(local(lockRequests(administrator)), (found) =>
      found.find(({ state }) => state === "holds")!
    )
    const [first, second] = [yield* Effect.delay(holder, 100), yield* Effect.delay(holder, 200)]
    expect(second.stamp).toBe(first.stamp)
    expect(yield* local(endSession(administrator, first.session!, first))).toBe(false)
    expect(yield* local(endSession(administrator, second.session!, second))).toBe(true)
  }))
