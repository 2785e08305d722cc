/**
 * A server stores the failure of a call only for a caller who may write, and denies all others. `test/roles` checks that
 * for each RPC. These are the cases that need a special payload or timing.
 */
import { Clock, Effect, Fiber, Redacted, Schema } from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { expect, it } from "vitest"
import { DCounter, DMap, Store } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import type { Permissions } from "../../src/auth/needs.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Collections from "../../src/Collections.ts"
import { isTooEarly } from "../../src/protocol/protocolError.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { readEntry, writeEntry } from "../../src/serve/calls/pipelineEntries.ts"
import { lastCallsOf } from "../../src/serve/calls/storedCalls.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { forEver, onSite, type Site } from "../support/simulatedSite.ts"

const tuple = Schema.Tuple([Schema.String])
const api = {
  board: StoreTupleSpace.make("board", { tuple }),
  copy: StoreTupleSpace.make("copy", { tuple }),
  tools: Coordination.make(),
  visits: DCounter.make("visits"),
  notes: DMap.make("notes", { key: Schema.Int, value: Schema.Int }),
  failLater: ServerFunction.make("failLater", {
    error: Schema.String,
    run: () => Effect.andThen(Effect.sleep(100), Effect.fail("too late"))
  })
}
const remote = Collections.remote(api)
const options = { token: Redacted.make("administrator"), users: { ada: Redacted.make(tokenOf("ada")) } }

const test = (name: string, body: Parameters<typeof onSite>[1]) =>
  it(name, () => onSite((user) => Effect.succeed(forEver(user)), body, api))

const start = Effect.fnUntraced(function* ({ locally, serve, service }: Site, granted: Permissions) {
  const grant = (next: Permissions) => locally(permissions.set("ada", next))
  yield* Effect.all([grant(granted), serve("one", options), serve("two", options)])
  const { use } = yield* service("ada", ["one", "two"])
  return { grant, use, outcomes: locally(lastCallsOf(Store).size) }
})

const rawClient = RpcClient.make(Collections.rpcs(api), { flatten: true, disableTracing: true })
const firstCall = { headers: { "weft-call": "series:1" } }
const reasonOf = (call: Effect.Effect<unknown, any>) => Effect.map(Effect.flip(call), ({ reason }) => reason._tag)

for (const [granted, reason, stored] of [
  [{ read: ["*"] }, "Denied", 0],
  [{ write: ["board"] }, "Denied", 0],
  [{ write: ["copy"] }, "Denied", 0],
  [{ read: ["board"], write: ["copy"] }, "InvalidInput", 1]
] as const)
  test(`copyCollect with an invalid template and ${JSON.stringify(granted)} is ${reason}`, function* (site) {
    const { outcomes, use } = yield* start(site, granted)
    const call = (yield* use(rawClient))("board.copyCollect", { template: "{", into: "copy" }, firstCall)
    expect([yield* reasonOf(call), yield* outcomes]).toEqual([reason, stored])
  })

for (const [granted, reason, stored] of [
  [{ write: ["*"], coordination: ["other"] }, "Denied", 0],
  [{ coordination: ["ready"] }, "InvalidInput", 1]
] as const)
  test(`an invalid countDown with ${JSON.stringify(granted)} is ${reason}`, function* (site) {
    const { outcomes, use } = yield* start(site, granted)
    const call = (yield* use(rawClient))("tools.countDown", { name: "ready", count: -1, by: 1 }, firstCall)
    expect([yield* reasonOf(call), yield* outcomes]).toEqual([reason, stored])
  })

test("collect needs the permission to write both spaces, and copyCollect only its target", function* (site) {
  const { grant, use } = yield* start(site, { write: ["board"], read: ["copy"] })
  yield* site.locally(api.board.out(["a"]))
  const collect = use(remote.board.collect([TupleSpace.any], remote.copy))
  expect(yield* reasonOf(collect)).toBe("Denied")
  yield* grant({ read: ["board"], write: ["copy"] })
  expect(yield* reasonOf(collect)).toBe("Denied")
  expect(yield* use(remote.board.copyCollect([TupleSpace.any], remote.copy))).toBe(1)
})

test("a failure that the server can't store, because the permission is gone, becomes a denial", function* (site) {
  const { grant, outcomes, use } = yield* start(site, { functions: ["failLater"] })
  const call = yield* Effect.forkChild(reasonOf(use(remote.failLater())))
  yield* Effect.delay(grant({}), 60)
  expect([yield* Fiber.join(call), yield* outcomes]).toEqual(["Denied", 0])
})

for (const [name, call] of [
  ["a write", remote.visits.add(1)],
  ["copyCollect", remote.board.copyCollect([TupleSpace.any], remote.copy)],
  ["countDown", remote.tools.latch("ready", { count: 5 }).countDown()],
  ["each call of a burst", Effect.partition([1, 2, 3, 4, 5], (n) => remote.notes.set(n, n), { concurrency: 5 })]
] as const)
  test(`${name} is CommitUnknown if it is denied while another copy is on its way`, function* (site) {
    const { grant, use } = yield* start(site, { write: ["*"], coordination: ["*"] })
    // The client's series is in the store now.
    yield* use(remote.visits.add(1))
    yield* grant({ read: ["*"] })
    site.network.partition((from, to) => from === "ada" && to === "one")
    const end: any = yield* use(
      Effect.catch(call as Effect.Effect<any, any, Collections.Remote>, (e) => Effect.succeed([e]))
    )
    expect(new Set(end.flat().map((error: any) => error.reason._tag))).toEqual(new Set(["CommitUnknown"]))
  })

test("denied mutations don't hold up the later ones", function* ({ locally, page, serve }) {
  yield* Effect.andThen(locally(permissions.set("login:ada", { write: ["visits"] })), serve("one"))
  const { live, use } = yield* page("ada")
  const allowed = live.mutate(use(remote.visits.addAndGet(1)))
  const denied = reasonOf(live.mutate(use(remote.notes.set(1, 1))))
  yield* allowed
  const startMillis = yield* Clock.currentTimeMillis
  const ends = yield* Effect.all([...Effect.replicate(denied, 30), allowed], { concurrency: "unbounded" })
  expect(ends).toEqual([...Array.from({ length: 30 }, () => "Denied"), 2])
  expect((yield* Clock.currentTimeMillis) - startMillis).toBeLessThan(100)
})

test("a mutation skips a denied predecessor, but no other mutation", function* (site) {
  const { use } = yield* start(site, { write: ["visits"] })
  const send = yield* use(rawClient)
  let calls = 0
  const at = (order: string) => ({ headers: { "weft-call": `series:${++calls}`, "weft-order": `${order}!` } })
  const add = (order: string) =>
    Effect.match(send("visits.add", { delta: 1 }, at(order)), {
      onSuccess: () => "added",
      onFailure: (error) => isTooEarly(error) && "early"
    })
  expect(yield* reasonOf(send("notes.clear", {}, at("p:1:0")))).toBe("Denied")
  expect([yield* add("other:2:1"), yield* add("p:3:2"), yield* add("p:2:1")]).toEqual(["early", "early", "added"])
  // The commit of the mutation before the denied one is undone, as by a conflict.
  expect(yield* reasonOf(send("notes.clear", {}, at("p:3:2")))).toBe("Denied")
  yield* site.locally(Effect.flatMap(readEntry(Store, "ada", "p"), (entry) => writeEntry(Store, { ...entry, last: 1 })))
  expect(yield* add("p:4:3")).toBe("early")
})
