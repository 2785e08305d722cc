/** Each role makes each call of the dashboard, over HTTP. `calls.ts` has the laws. */
import { Effect, Logger, Redacted, type Schema, Stream } from "effect"
import type * as Rpc from "effect/rpc/Rpc"
import { expect, it } from "vitest"
import { Backend } from "@weft/domain/Backend"
import { permissions } from "@weft/server/Permissions"
import { AdminRpcs } from "../../packages/server/src/protocol/operators/AdminRpcs.ts"
import { ask, protocolOf, served } from "../../packages/server/test/admin/servedDashboard.ts"
import { fill, makeWorld } from "../hostile/world.ts"
import { clientsOf, observe, payloadOf, violationsOf } from "./calls.ts"
import { needs, type Role, roles } from "./table.ts"

const { known } = makeWorld()
const rpcs: ReadonlyArray<Rpc.AnyWithProps> = [...AdminRpcs.requests.values()]

it("the table has a row for each RPC of the dashboard, and no other", () => {
  expect(new Set(needs.dashboard.keys())).toEqual(new Set(AdminRpcs.requests.keys()))
})

const given = {
  collection: known.map.name,
  names: [known.map.name],
  section: "entries",
  queue: known.jobs.name,
  kind: "queue",
  release: { gone: ["a"] },
  reveal: true
}

const payloadFor = ({ payloadSchema }: Rpc.AnyWithProps) => {
  const { fields } = payloadSchema as Schema.Top & { readonly fields?: Schema.Struct.Fields }
  return fields && payloadOf(fields, given, ['"a"', 1, "remove", "pause", "waiting", "ready", "hour", {}])
}

const withTokens = roles.filter(({ isEndUser }) => !isEndUser)
const users = withTokens.filter(({ name }) => name !== "administrator")

const onDashboard = (test: Effect.Effect<void, unknown, any>, readOnly = false) => {
  const tokens = Object.fromEntries(users.map(({ name }) => [name, Redacted.make(name)]))
  const filled = Effect.andThen(fill(known), permissions.setMany(users.map((user) => [user.name, user.permissions])))
  const dashboard = served({ token: Redacted.make("administrator"), users: tokens, readOnly })
  // The cast is right, because `served` provides the store and the HTTP server.
  const run = Effect.scoped(Effect.andThen(filled, test)) as Effect.Effect<void, unknown>
  return Effect.runPromise(Effect.provide(run, [dashboard, Logger.layer([])]))
}

const callAll = Effect.fnUntraced(function* (role: Role) {
  const { send, sendJson } = yield* Effect.provideContext(clientsOf(rpcs), yield* protocolOf(role.name))
  const violations: Array<string> = []
  let seesData = false
  for (const rpc of rpcs)
    for (const isMalformed of [false, true]) {
      const call = isMalformed ? sendJson(rpc._tag, "malformed") : send(rpc._tag, payloadFor(rpc))
      const need = needs.dashboard.get(rpc._tag)!
      // Over HTTP, the elements of a stream arrive only when it ends.
      const isEndless = Stream.isStream(call) && role.meets.includes(need)
      const observed = yield* observe(yield* Backend, call, isEndless ? 100 : Infinity)
      seesData ||= observed.seesData
      for (const violation of violationsOf(role, need, isMalformed, observed))
        violations.push(`${rpc._tag}${isMalformed ? " (malformed)" : ""} ${violation}`)
    }
  expect(violations).toEqual([])
  expect(seesData).toBe(role.meets.includes("read"))
})

it.each(withTokens)("$name: each call of the dashboard, also malformed", (role) => onDashboard(callAll(role)))

it("on a read-only dashboard, a writer is a reader", () =>
  onDashboard(callAll({ ...users.find(({ name }) => name === "reader")!, name: "writer" }), true))

it("a caller without a token, such as an end user, reaches no call of the dashboard", () =>
  onDashboard(
    Effect.gen(function* () {
      for (const rpc of rpcs) {
        const request = { _tag: "Request", id: "1", tag: rpc._tag, payload: payloadFor(rpc) ?? null, headers: [] }
        const { status } = yield* ask("/rpc", { method: "POST", body: JSON.stringify(request) })
        expect([rpc._tag, status]).toEqual([rpc._tag, 401])
      }
    })
  ))
