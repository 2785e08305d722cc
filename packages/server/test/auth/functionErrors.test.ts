/**
 * A function or a query runs with the server's permissions, so its `StoreError` may quote data that its caller may not
 * read. The server must redact such errors.
 */
import { Effect, Layer, Logger, Queue, Redacted, References, Schema, Stream } from "effect"
import { RpcTest } from "effect/rpc"
import { expect, it } from "vitest"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { DMap, Migrations, Partitions, Store, Tx } from "@weft/domain"
import * as Errors from "@weft/domain/internal/errors"
import { Hidden, hiddenIn, Sealed } from "@weft/domain/test/schemas/misleading"
import { Caller, userNamed } from "../../src/auth/Caller.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { planOf } from "../../src/collections/plan.ts"
import { inChunks } from "../../src/protocol/store/readChunks.ts"
import * as Live from "../../src/Live.ts"
import { permissions } from "../../src/Permissions.ts"
import { layerHandlers } from "../../src/serve/collectionHandlers.ts"
import { failForCaller } from "../../src/serve/errors/redactErrors.ts"
import { ifReadable } from "../../src/serve/errors/visibility.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { portOf, reasonOf } from "../support/endUsers.ts"
import { run } from "../support/served.ts"

const key = Schema.String.check(Schema.makeFilter((name) => !name.endsWith("!") || `${name} is no name`))
const Account = Schema.Struct({ hash: Schema.String, points: Schema.Int.check(Schema.isGreaterThanOrEqualTo(0)) })
const accounts = DMap.indexed("accounts", {
  key,
  value: Account,
  indexes: { hash: { fields: ["hash"], unique: true } }
})
const oldNotes = DMap.make("notes", { key, value: Schema.String })
const notes = DMap.make("notes", {
  key,
  value: Schema.BigInt,
  migrations: [Migrations.migration(Schema.String, BigInt)]
})

const voidSignature = { payload: {}, success: Schema.Void }
const functions = {
  spend: ServerFunction.make("spend", {
    ...voidSignature,
    run: () => Effect.asVoid(accounts.modify("SECRET", (account) => ({ ...account, points: -1 })))
  }),
  signUp: ServerFunction.make("signUp", {
    ...voidSignature,
    run: () => accounts.set("eve", { hash: "HASH", points: 0 })
  }),
  charge: ServerFunction.make("charge", {
    ...voidSignature,
    payload: { card: hiddenIn(Sealed) },
    run: () => Effect.void
  }),
  find: ServerQuery.make("find", { ...voidSignature, run: () => Effect.asVoid(accounts.get("SECRET!")) }),
  page: ServerQuery.make("page", {
    ...voidSignature,
    run: () => Effect.asVoid(accounts.page({ limit: 1, cursor: "?" }))
  }),
  list: ServerQuery.make("list", { payload: {}, success: Schema.Array(Schema.BigInt), run: () => notes.values() })
}
const { charge, find, list, page, signUp, spend } = Collections.remote(functions)

const calls: ReadonlyArray<readonly [string, Effect.Effect<unknown, unknown, Collections.Remote>]> = [
  ["InvalidInput", spend({})],
  ["InvalidInput", spend({}, { idempotencyKey: "repeated" })],
  ["InvalidInput", spend({}, { idempotencyKey: "repeated" })],
  ["InvalidInput", find({})],
  ["NotUnique", signUp({})],
  ["Undecodable", list({})],
  ["Undecodable", Stream.runDrain(list.live({}))]
]

const users = { partner: Redacted.make("partner"), reader: Redacted.make("reader") }
const tokens = { token: Redacted.make("administrator"), users }
const withCollections = { ...functions, accounts, notes }

const seedData = Effect.all([
  accounts.set("SECRET", { hash: "HASH", points: 1 }),
  oldNotes.set("a", "SECRET"),
  permissions.set("partner", { functions: ["*"], read: ["other"] }),
  permissions.set("reader", { functions: ["*"], read: ["accounts", "notes"] })
])

/** Starts a server, and returns a function that connects a client. */
const serve = Effect.fnUntraced(function* (api: typeof functions, options: object) {
  yield* seedData
  const url = `weft://127.0.0.1:${portOf(yield* Layer.build(StoreServer.layerWith(api, { port: 0, ...options })))}`
  return (token?: Redacted.Redacted) =>
    Effect.map(Layer.build(Client.layer(functions, url, { token })), (client) => Effect.provideContext(client))
})

const inStore = Effect.provide(Store.layerMemory)

it.each([
  ["a user without permission for the collection", false, withCollections, tokens, users.partner],
  ["a user who may read a collection that the API lacks", false, functions, tokens, users.reader],
  ["any caller of a server without tokens", false, functions, {}, undefined],
  ["an administrator", true, functions, tokens, tokens.token],
  ["a user who may read the collection", true, withCollections, tokens, users.reader],
  ["a user who may read it in the raw store", true, functions, { ...tokens, rawStore: true }, users.reader],
  ["any caller, if the API has the collection", true, withCollections, {}, undefined]
])("an error shows stored data only to a caller who may read it: %s (%s)", (_, sees, api, options, token) =>
  Effect.gen(function* () {
    const asCaller = yield* (yield* serve(api, options))(token)
    for (const [i, [tag, call]] of calls.entries()) {
      const reason = yield* asCaller(reasonOf(call))
      expect([i, reason._tag, /SECRET/.test(reason.message + JSON.stringify(reason))]).toEqual([i, tag, sees])
    }
    expect((yield* asCaller(reasonOf(page({})))).message).toContain("not a cursor")
    const incomparable = charge({ card: new Hidden("a") }, { idempotencyKey: "order" })
    expect((yield* asCaller(reasonOf(incomparable))).message).toContain("has to be deterministic")
  }).pipe(Effect.scoped, inStore, run)
)

it("subscribers share a live query that fails, and each gets its own view of the latest error", () =>
  Effect.gen(function* () {
    const connect = yield* serve(withCollections, tokens)
    const follow = Effect.gen(function* () {
      const [live, errors, query] = [yield* Live.client, yield* Queue.unbounded<string>(), list.with({})]
      live.onSnapshot((snapshot) => {
        const exit = snapshot.get(query)
        if (exit !== undefined) Queue.offerUnsafe(errors, JSON.stringify(exit))
      })
      live.subscribe(query)
      return errors
    })
    const ofReader = yield* (yield* connect(users.reader))(follow)
    expect(yield* Queue.take(ofReader)).toContain("SECRET")
    expect(yield* Queue.take(yield* (yield* connect(users.partner))(follow))).not.toContain("SECRET")
    yield* oldNotes.set("a", "SECOND")
    expect(yield* Queue.take(ofReader)).toContain("SECOND")
    yield* Tx.transact(Effect.andThen(permissions.set("reader", { functions: ["*"] }), oldNotes.set("a", "THIRD")))
    expect(yield* Queue.take(ofReader)).toMatchSnapshot()
  }).pipe(Effect.scoped, inStore, run))

class Bank extends Partitions.Service<Bank>()("Bank", { count: 1, backend: () => InprocBackend.layer() }) {}
class Archive extends Store.named<Archive>()("archive") {}

it("read permission does not reveal errors of a same-named collection in a partition or another store", () => {
  const options = { key: Schema.String, value: Schema.Int }
  const [partitioned, archived] = [
    DMap.make("accounts", { ...options, partitionBy: (name) => name }),
    DMap.make("accounts", { ...options, store: Archive })
  ]
  const api = {
    accounts,
    pay: ServerFunction.make("pay", {
      ...voidSignature,
      partition: { of: Bank, by: () => "" },
      run: () => partitioned.set("", 0.5)
    }),
    file: ServerFunction.make("file", { ...voidSignature, store: Archive, run: () => archived.set("", 0.5) })
  }
  const { file, pay } = Collections.remote(api)
  return Effect.gen(function* () {
    yield* seedData
    const port = portOf(yield* Layer.build(StoreServer.layerWith(api, { port: 0, ...tokens, rawStore: true })))
    const asReader = Effect.provide(Client.layer(api, `weft://127.0.0.1:${port}`, { token: users.reader }))
    for (const call of [pay, file]) expect((yield* asReader(reasonOf(call({})))).message).toMatchSnapshot()
  }).pipe(Effect.scoped, Effect.provide([Store.layerMemory, Archive.layerMemory, Bank.layer]), run)
})

it("the server's log names the invalid field, but does not quote the stored value", () => {
  const log: Array<unknown> = []
  return Effect.gen(function* () {
    const asPartner = yield* (yield* serve(functions, tokens))(users.partner)
    yield* asPartner(reasonOf(spend({})))
    expect(log.join()).toContain('at ["points"]')
    expect(log.join()).not.toContain("HASH")
  }).pipe(
    Effect.scoped,
    inStore,
    Effect.provide(Logger.layer([Logger.make(({ message }) => void log.push(message))])),
    Effect.provideService(References.MinimumLogLevel, "Warn"),
    run
  )
})

it("the error of a query whose result is sent in chunks is redacted, too", () =>
  Effect.gen(function* () {
    yield* seedData
    const handlers: any = yield* Layer.build(layerHandlers(functions))
    const client: any = yield* Effect.provideContext(RpcTest.makeClient(planOf(functions).group), handlers)
    const chunks: Stream.Stream<unknown, unknown> = client[`list.${inChunks("call")}`]({ args: {} })
    expect(yield* reasonOf(Stream.runDrain(chunks))).toMatchObject({ _tag: "Undecodable", key: "" })
  }).pipe(Effect.scoped, inStore, run))

const shownToUser = <E>(error: E) => {
  const maySee = ifReadable(() => Effect.succeed(true))
  return run(Effect.provideService(Effect.flip(failForCaller("f", maySee)(error)), Caller, userNamed("partner")))
}

it.each([
  Errors.invalidInput("SECRET", { code: "NoStore", cause: "SECRET" }),
  Errors.undecodable("SECRET", { code: "ResultOfWrite", key: "SECRET" }),
  Errors.schemaMismatch("SECRET", { code: "Dropped", collection: "notes" }),
  Errors.denied("SECRET", { code: "OtherStore", key: "SECRET" }),
  Errors.limitExceeded("SECRET", { limit: "keyBytes", max: 1, actual: 2, key: "SECRET" }),
  Errors.corrupt("SECRET", { key: "SECRET" })
])("a redacted error keeps its tag, code and outcome: $reason._tag", async (error) => {
  const kept = ({ reason }: typeof error) => [reason._tag, "code" in reason && reason.code, reason.mayHaveTakenEffect]
  const shown = await shownToUser(error)
  expect(shown.message + JSON.stringify(shown)).not.toContain("SECRET")
  expect(kept(shown)).toEqual(kept(error))
  expect(shown.message.includes("Nothing was changed")).toBe(!error.mayHaveTakenEffect)
})

it("a user learns why the store is unavailable, but not the keys of a conflict", async () => {
  const outage = Errors.unavailable("It restarts")
  expect(await shownToUser(outage)).toBe(outage)
  const conflict = {
    keys: [{ key: "SECRET", expected: 1, actual: 2 }],
    ranges: [],
    attempt: 1,
    elapsedMillis: 0,
    local: true
  }
  expect(await shownToUser(new Tx.RetriesExhausted({ label: "f", conflict }))).toMatchObject({ conflict: { keys: [] } })
})
