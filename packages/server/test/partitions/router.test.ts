/**
 * `Router`: each rule by which a server finds the store of a call, or refuses the call. A per-user function chooses its
 * partition by the caller, not by its payload.
 */
import { Context, Effect, Exit, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Partitions, Store } from "@weft/domain"
import { Fences } from "@weft/domain/internal"
import { denied, unauthenticated, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { Sim } from "@weft/domain/testing/Sim"
import type { Authorize } from "../../src/auth/permitted.ts"
import type { Member } from "../../src/collections/Kind.ts"
import { checkedPayload } from "../../src/collections/writes/sentFields.ts"
import { hasPartitions, servicesOf } from "../../src/serve/partitions/partitionOf.ts"
import { Router } from "../../src/serve/partitions/Router.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"

const options = { count: 1, backend: () => InprocBackend.layer() }
class Bank extends Partitions.Service<Bank>()("Bank", options) {}
class Shop extends Partitions.Service<Shop>()("Shop", options) {}
class Archive extends Store.named<Archive>()("archive") {}

const User = Context.Reference<Effect.Effect<string, StoreError>>("User", { defaultValue: () => Effect.succeed("ada") })
const me = Effect.flatten(User)
const plain = { payload: {}, success: Schema.Void, run: () => Effect.void }
const api = {
  deposit: ServerFunction.make("deposit", { ...plain, partition: { of: Bank, by: me } }),
  order: ServerFunction.make("order", { ...plain, partition: { of: Shop, by: me } }),
  tip: ServerFunction.make("tip", { ...plain, partition: { of: Bank, by: Effect.succeed("bob") } }),
  pay: ServerFunction.make("pay", { ...plain, partition: { of: Bank, by: () => me } }),
  visit: ServerFunction.make("visit", plain),
  file: ServerFunction.make("file", { ...plain, store: Archive })
}

interface Call {
  readonly isMutation?: boolean
  readonly authorize?: Authorize
  readonly payload?: object
  readonly redact?: (error: StoreError) => Effect.Effect<never, StoreError>
}

/** The router reads only these fields. */
const memberOf = (name: string) => ({ name, store: name === "file" ? Archive : Store }) as unknown as Member

/** Returns a function that says where a call runs, or why it does not. */
const routerOf = Effect.fnUntraced(function* (names: ReadonlyArray<string> = Object.keys(api)) {
  const members = new Map<string, Member>(names.map((name: string) => [name, memberOf(name)]))
  const router = new Router(api, [...members])
  const where = Store.useSync(({ engine }) => engine.partition?.label ?? "Store")
  return (
    name: keyof typeof api,
    { isMutation = true, payload = {}, authorize = (self) => self, redact = Effect.fail }: Call = {}
  ) =>
    router
      .route(
        members.get(name)!,
        { key: undefined, mutation: isMutation ? {} : undefined, authorize },
        payload,
        redact,
        where
      )
      .pipe(Effect.catch(({ message }) => Effect.succeed(message)))
})

const test = (name: string, body: () => Effect.fn.Return<void, unknown, any>) =>
  it(name, () => {
    const layers = Layer.mergeAll(Bank.layer, Shop.layer, Store.layerMemory)
    return new Sim().run(Effect.provide(Effect.scoped(Effect.gen(body)), layers) as Effect.Effect<void, unknown>)
  })

const inBank = 'partition 0 of "Bank"'
const elsewhere = expect.stringContaining("run in one store")

test("a mutation is refused unless it is partitioned like the API's first per-user function", function* () {
  const call = yield* routerOf()
  const locations = yield* Effect.forEach(["deposit", "order", "tip", "visit", "pay"] as const, (name) => call(name))
  expect(locations).toEqual([
    inBank,
    elsewhere,
    elsewhere,
    elsewhere,
    expect.stringContaining("depends on its payload")
  ])
})

test("plain calls run in their own partition or store, and so do mutations of a named store", function* () {
  const call = yield* routerOf()
  const locations = yield* Effect.forEach(["order", "tip", "pay", "visit"] as const, (name) =>
    call(name, { isMutation: false })
  )
  expect([...locations, yield* call("file")]).toEqual(['partition 0 of "Shop"', inBank, inBank, "Store", "Store"])
})

test("without a per-user function or a login, mutations run in Store; other errors fail them", function* () {
  expect(yield* (yield* routerOf(["pay", "visit"]))("visit")).toBe("Store")
  const visit = (yield* routerOf())("visit")
  expect(yield* Effect.provideService(visit, User, unauthenticated("Log in"))).toBe("Store")
  expect(yield* Effect.provideService(visit, User, unavailable("No users"))).toContain("No users")
})

test("a caller without permission gets the denial, not a routing error", function* () {
  const call = yield* routerOf()
  const authorize = () => denied("No right")
  expect(yield* call("pay", { authorize })).toContain("No right")
  for (const isMutation of [true, false])
    expect(
      yield* Effect.provideService(call("deposit", { isMutation, authorize }), User, unavailable("No users"))
    ).toContain("No right")
})

test("an error while finding the partition is redacted", function* () {
  const call = (yield* routerOf())("pay", { isMutation: false, redact: () => denied("Redacted") })
  expect(yield* Effect.provideService(call, User, unavailable("No users"))).toContain("Redacted")
})

test("an undecodable payload fails routing only if the partition depends on it", function* () {
  const payload = yield* Schema.decodeEffect(checkedPayload({ account: Schema.String }, true))({ account: 1 })
  const call = yield* routerOf()
  expect(yield* call("pay", { isMutation: false, payload })).toContain("can't find the partition")
  expect(yield* call("deposit", { isMutation: false, payload })).toBe(inBank)
})

test("the progress of mutations is in the user's partition, or in Store without a login", function* () {
  const { ofMutations } = new Router(api, [["deposit", memberOf("deposit")]])
  expect(yield* ofMutations).toMatchObject({ name: "Bank", index: 0 })
  expect(yield* Effect.provideService(ofMutations, User, unauthenticated("Log in"))).toBeUndefined()
})

test("a call is refused only if it runs in a partition under a lock of the server's store", function* () {
  const call = yield* routerOf()
  const lockIn = ({ engine }: Store["Service"]) => Effect.provideService(Fences, [{ engine } as never])
  const [own, other] = [lockIn(yield* Store), lockIn(yield* Effect.provide(Store, Shop.at(0)))]
  expect(yield* own(call("deposit"))).toContain("outside withLock")
  expect(yield* other(call("deposit"))).toBe(inBank)
  expect(yield* own(Effect.provideService(call("visit"), User, unauthenticated("Log in")))).toBe("Store")
})

test("an error of a partition's Layer that no client can decode is a defect", function* () {
  const partitions = { ...(yield* Bank), servicesAt: () => Effect.fail("broken") }
  expect(yield* Effect.exit(servicesOf({ partitions, name: "Bank", index: 0 }))).toEqual(Exit.die("broken"))
})

it("hasPartitions is true if a function or a query of the API has a partition", () => {
  const balance = ServerQuery.make("balance", { ...plain, partition: { of: Bank, by: me } })
  expect([{ a: api.pay }, { balance }, { a: api.visit }].map(hasPartitions)).toEqual([true, true, false])
})
