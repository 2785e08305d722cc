/** Each role makes each call of a server, in each form. `calls.ts` has the laws. */
import { Effect, Option, Redacted, Schema } from "effect"
import type * as Rpc from "effect/rpc/Rpc"
import { expect, it } from "vitest"
import { DCounter, Store } from "@weft/domain"
import { Stamp } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { JsonCodec } from "@weft/domain/internal"
import { StoreError } from "@weft/domain/StoreError"
import * as Login from "@weft/server/Login"
import { permissions } from "@weft/server/Permissions"
import { TupleSpace } from "@weft/tuplespace"
import { toData } from "@weft/tuplespace/internal/client"
import {
  absent,
  batchTag,
  failed,
  sharingOf,
  withBatchRpc
} from "../../packages/server/src/collections/batches/batches.ts"
import { planOf } from "../../packages/server/src/collections/plan.ts"
import { fieldsOf } from "../../packages/server/src/protocol/calls/payloads.ts"
import { sessionsTag } from "../../packages/server/src/protocol/calls/sessionHeaders.ts"
import { rawRpcs } from "../../packages/server/src/protocol/rawRpcs.ts"
import { oldestProtocol } from "../../packages/server/src/protocol/connection/protocols.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { engineOn } from "../../packages/server/test/support/orders.ts"
import { forEver, onSite, type Site } from "../../packages/server/test/support/simulatedSite.ts"
import { fill, makeWorld, shared } from "../hostile/world.ts"
import { clientsOf, observe, payloadOf, violationsOf } from "./calls.ts"
import { needs, type Role, roles, rowOf } from "./table.ts"

const { known } = makeWorld()
/** Some roles may write only `other`. It gives them a series and a pipeline in the store. */
const api = { ...known, ...shared, other: DCounter.make("other") }
const { group, served } = planOf(api)
const rpcs: ReadonlyArray<Rpc.AnyWithProps> = [...withBatchRpc(group).requests.values(), ...rawRpcs.requests.values()]

const operations = served.flatMap(([key, member]) =>
  Object.entries(key === "other" ? {} : member.table).map(([name, operation]) => {
    const isBatched = key in api && sharingOf(member, operation) !== undefined
    return { tag: `${key}.${name}`, name, operation, isBatched }
  })
)

const decodeError = Schema.decodeUnknownOption(Schema.fromJsonString(JsonCodec.of(StoreError)))

/** The result of a batch has the error of its call. It has nothing for a call that the server could not decode. */
const asOneCall = (call: string, batch: unknown) =>
  Effect.flatMap(batch as Effect.Effect<ReadonlyArray<string>, unknown>, ([text = absent]) => {
    if (text === absent && call === "{") return Effect.die("malformed")
    const error = text.startsWith(failed) ? decodeError(text.slice(failed.length)) : Option.none()
    return Option.isSome(error) ? Effect.fail(error.value) : Effect.succeed(text)
  })

it("the table has a row for each RPC of a server, and no other", () => {
  const tags = rpcs.map(({ _tag }) => rowOf(_tag)).filter((tag) => tag !== batchTag && !tag.startsWith("other."))
  expect(new Set([...needs.typed.keys(), ...needs.raw.keys()])).toEqual(new Set(tags))
})

const given = {
  template: JSON.stringify(toData([TupleSpace.any, TupleSpace.any])),
  into: known.space.name,
  queue: known.jobs.name,
  read: [encode(["a"])],
  write: [],
  modes: ["a"],
  ends: [{ lease: "a", end: { _tag: "Succeeded", result: undefined } }],
  event: { _tag: "Begun", deliveries: 1 },
  stamp: "0".repeat(11)
}

/** `series` is new for each call, so that no call finds the request of an earlier one. */
const typedPayloadOf = (fields: Schema.Struct.Fields, series: string) => {
  const id = { series, sequence: 1 }
  const objects = [[], {}, id, ["a", 1], { key: "a" }, { field: "a" }, new Uint8Array(1), new Stamp(1, 0), { last: 0 }]
  const words = ["start", "first", "handler", "lock", "waiting", "cancel", "cancelAll"]
  const values = ["a", 1, true, ...objects, ...words, null, undefined]
  return payloadOf(fields, { ...given, id, series, protocol: oldestProtocol }, values)
}

const key = encode([known.map.name, "a"])
const request = { keys: [key], ranges: [] }
const commit = { id: undefined, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [] }
const rawPayloads: Readonly<Record<string, unknown>> = {
  "Store.open": { protocol: oldestProtocol },
  "Store.read": { request },
  "Store.readInChunks": { request, ticket: "" },
  "Store.commit": { requests: [{ ...commit, writes: [{ _tag: "Delete", key }] }] },
  "Store.outcome": { id: { client: "a", sequence: 1 } },
  "Store.raiseEpoch": { above: 0 },
  "Store.sql": { call: "awaitOpen" },
  "Store.changes": { request: { from: 0, ranges: [{ start: key, end: `${key}\0` }], values: true } },
  "Members.remove": { id: "a" },
  "Members.transfer": {}
}

/** Longer than a round trip, in simulated time. */
const maxWaitMillis = 20

const setUp = Effect.fnUntraced(function* (
  { locally, page, serve, service, store }: Site,
  role: Role,
  rawStore: boolean
) {
  const { isEndUser, name } = role
  yield* locally(Effect.andThen(fill(known), known.topic.subscribe("a", { from: "start" })))
  if (!isEndUser) yield* locally(permissions.set(name, role.permissions))
  const login = Login.make({
    authenticate: () => Effect.succeed(name === "anonymous" ? undefined : forEver(name)),
    permissions: { nobody: {}, default: role.permissions }
  })
  const tokens = ["neighbour", "reader", "writer"].map((user) => [user, Redacted.make(tokenOf(user))])
  const token = Redacted.make(tokenOf("administrator"))
  yield* serve("one", { login, rawStore, token, users: Object.fromEntries(tokens) }, engineOn(store))
  const { use } = yield* isEndUser ? page(name) : service(name)
  return yield* use(clientsOf(rpcs))
})

const session = JSON.stringify({ store: Store.key, session: "own" })

/** The headers of the `n`th call. A series or a pipeline that is in the store already could grow by a denied call. */
const headersOf = {
  alone: (n: number) => ({ "weft-call": `s${n}:1`, "weft-order": `p${n}:2:0?`, "weft-session": session }),
  later: (n: number) => ({ "weft-call": `used:${n}`, "weft-order": `used:${n}:0!`, "weft-session": session })
}

it.each(roles)("$name: each typed call, alone, in a batch, malformed, and after an allowed call", (role) =>
  onSite(
    () => Effect.undefined,
    function* (site) {
      const { send, sendJson } = yield* setUp(site, role, false)
      yield* observe(site.store, send(`${sessionsTag(Store.key)}.open`, { session: "own", leaseMillis: 600_000 }))
      const first = yield* observe(site.store, send("other.add", { delta: 1 }, { headers: headersOf.later(1) }))
      expect(first.changed.some((each) => each.includes("weft.pipelines"))).toBe(role.meets.includes("session"))
      const violations: Array<string> = []
      let [n, seesData] = [1, false]
      for (const { isBatched, name, operation, tag } of operations) {
        const fields = fieldsOf(operation.payload)
        const toJson = Schema.encodeUnknownSync(JsonCodec.of(Schema.Struct(fields)) as Schema.Codec<unknown, unknown>)
        const payload = () => typedPayloadOf(fields, `r${n}`)
        const alone = () => ({ headers: headersOf.alone(n) })
        const inBatch = (call: string) =>
          asOneCall(call, send(batchTag, { tag, calls: [call], operations: [name] }, alone()))
        const forms = {
          alone: () => send(tag, payload(), alone()),
          malformed: () => sendJson(tag, "malformed", alone()),
          "after an allowed call": () => send(tag, payload(), { headers: headersOf.later(n) }),
          ...(isBatched && {
            "in a batch": () => inBatch(JSON.stringify(toJson(payload()))),
            "malformed, in a batch": () => inBatch("{")
          })
        }
        for (const [form, call] of Object.entries(forms)) {
          n++
          const observed = yield* observe(site.store, call(), maxWaitMillis)
          seesData ||= observed.seesData
          for (const violation of violationsOf(role, needs.typed.get(rowOf(tag))!, form.startsWith("mal"), observed))
            violations.push(`${tag} (${form}) ${violation}`)
        }
      }
      expect(violations).toEqual([])
      expect(seesData).toBe(role.meets.includes("read"))
    },
    api
  )
)

it.each(roles.flatMap((role) => [false, true].map((rawStore) => ({ ...role, rawStore }))))(
  "$name: each call of the raw store, with rawStore $rawStore",
  (role) =>
    onSite(
      () => Effect.undefined,
      function* (site) {
        const { send, sendJson } = yield* setUp(site, role, role.rawStore)
        const violations: Array<string> = []
        for (const [tag, ofUsers] of needs.raw) {
          const need = role.rawStore && !role.isEndUser ? ofUsers : "administrator"
          for (const isMalformed of [false, true]) {
            const call = isMalformed ? sendJson(tag, "malformed") : send(tag, rawPayloads[tag])
            const observed = yield* observe(site.store, call, maxWaitMillis)
            for (const violation of violationsOf(role, need, isMalformed, observed))
              violations.push(`${tag}${isMalformed ? " (malformed)" : ""} ${violation}`)
          }
        }
        expect(violations).toEqual([])
      },
      api
    )
)
