/** A function stores its whole argument, and an old client calls it without the fields that a newer release has added. */
import { DMap, DRef, type Store } from "@weft/domain"
import { Effect, Option, Schema } from "effect"
import { expect, it } from "vitest"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { clientOf, oneStore, outcomeOf } from "../support/releases.ts"
import { run } from "../support/served.ts"

type Run = Effect.Effect<any, any, any>

const id = Schema.String
const Line = Schema.Struct({ item: Schema.String })
const Old = Schema.Struct({ id, balance: Schema.Int, lines: Schema.Array(Line) })
const New = Schema.Struct({
  ...Old.fields,
  lines: Schema.Array(Schema.Struct({ ...Line.fields, note: Schema.optionalKey(Schema.String) })),
  plan: Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free"))),
  isBlocked: Schema.optionalKey(Schema.Boolean)
})

const release = (given: typeof Old | typeof New) => {
  const value = given as typeof Old // the functions use only its fields
  const accounts = DMap.make("accounts", { key: id, value })
  const last = DRef.make("last", { value: Schema.NullOr(value), initial: null })
  const taking = (name: string, write: (account: typeof Old.Type) => Run) =>
    ServerFunction.make(name, {
      payload: { account: value },
      run: ({ account }) => Effect.asVoid(write(account) as Effect.Effect<unknown, never, Store>)
    })
  return {
    accounts,
    last,
    set: taking("set", (account) => accounts.set(account.id, account)),
    setMany: taking("setMany", (account) => accounts.setMany([[account.id, account]])),
    update: taking("update", (account) => accounts.update(account.id, () => account)),
    getAndSet: taking("getAndSet", (account) => accounts.getAndSet(account.id, account)),
    setLast: taking("setLast", (account) => last.set(account)),
    whole: ServerFunction.make("whole", { payload: value, run: (account) => accounts.set(account.id, account) })
  }
}

const ada = { id: "ada", balance: 0, lines: [{ item: "tea" }], plan: "paid", isBlocked: true }
const sent = { id: "ada", balance: 5, lines: [{ item: "tea" }] }

const connect = Effect.fnUntraced(function* (client: typeof Old | typeof New) {
  const [store, server, api] = [yield* oneStore(), release(New), release(client)]
  const viaClient = yield* clientOf(api, yield* store.serve(server))
  const remote: any = Collections.remote(api)
  const stored = (key = "ada") => store.local(Effect.map(server.accounts.get(key), Option.getOrThrow))
  return { server, locally: store.local, remote, stored, viaClient }
})

it("keeps the fields that the client lacks, before and after the signatures are compared", () =>
  run(
    Effect.gen(function* () {
      const { locally, remote, server, stored, viaClient } = yield* connect(Old)
      const calls: ReadonlyArray<Run> = [
        ...["set", "setMany", "update"].map((name) => remote[name]({ account: sent })),
        remote.whole(sent),
        remote.set({ account: sent }, { idempotencyKey: "first" })
      ]
      for (const call of [...calls, ...calls.slice(0, -1)]) {
        yield* locally(server.accounts.set("ada", ada))
        yield* viaClient(call)
        expect(yield* stored()).toEqual({ ...ada, balance: 5 })
      }
      yield* locally(server.last.set(ada))
      yield* viaClient(remote.setLast({ account: sent }))
      expect(yield* locally(server.last.get)).toEqual({ ...ada, balance: 5 })
    }) as Run
  ))

it("gives a new entry the defaults, and lets getAndSet discard the fields", () =>
  run(
    Effect.gen(function* () {
      const { locally, remote, server, stored, viaClient } = yield* connect(Old)
      yield* viaClient(remote.set({ account: sent }))
      expect(yield* stored()).toEqual({ ...sent, plan: "free" })
      yield* locally(server.accounts.set("ada", ada))
      yield* viaClient(remote.getAndSet({ account: sent }))
      expect(yield* stored()).toEqual({ ...sent, plan: "free" })
    }) as Run
  ))

it("refuses a write that can't keep such a field", () =>
  run(
    Effect.gen(function* () {
      const { locally, remote, server, stored, viaClient } = yield* connect(Old)
      const noted = { ...ada, lines: [{ item: "tea", note: "green" }] }
      yield* locally(server.accounts.set("ada", noted))
      const call = viaClient(remote.set({ account: { ...sent, lines: [{ item: "rum" }] } }))
      expect(outcomeOf(yield* Effect.exit(call))).toBe("Undecodable")
      expect(yield* stored()).toEqual(noted)
    }) as Run
  ))

it("lets a client that knows a field remove it", () =>
  run(
    Effect.gen(function* () {
      const { locally, remote, server, stored, viaClient } = yield* connect(New)
      yield* locally(server.accounts.set("ada", ada))
      yield* viaClient(remote.set({ account: { ...sent, plan: "free" } }))
      expect(yield* stored()).toEqual({ ...sent, plan: "free" })
    }) as Run
  ))
