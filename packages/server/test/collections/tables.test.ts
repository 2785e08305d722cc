/** Type tests: the types of servers and clients are derived from the tables of operations in `src/collections`. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type * as Rpc from "effect/rpc/Rpc"
import { expect, expectTypeOf, it } from "vitest"
import { DCounter, DMap, DPriorityQueue, DQueue, type Tx } from "@weft/domain"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { type Stub, feed, rpc } from "../../src/collections/Kind.ts"
import * as Api from "../../src/Api.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"

class Negative extends Schema.TaggedError<Negative>()("Negative", {}) {}

it("the compiler rejects an operation, or a call of it, that does not match the operation's Schemas", () => {
  const counter = DCounter.make("counter")
  // @ts-expect-error The result is a number.
  rpc("read", {}, Schema.String, () => counter.get)
  // @ts-expect-error `add` takes a number.
  rpc("write", { delta: Schema.String }, Schema.Void, (p) => counter.add(p.delta))
  // An error must be declared.
  type Run = Parameters<typeof rpc<Record<never, never>, Schema.Void>>[3]
  expectTypeOf<() => Effect.Effect<void, StoreError>>().toExtend<Run>()
  expectTypeOf<() => Effect.Effect<void, Negative>>().not.toExtend<Run>()
  // @ts-expect-error The elements are numbers.
  feed({}, Schema.String, () => Stream.make(1))
  const table = {
    add: rpc("write", { delta: Schema.Int }, Schema.Number, () => Effect.fail(new Negative()), { error: Negative })
  }
  const handle = ({ listen, send }: Stub<typeof table>) => {
    // @ts-expect-error The field is missing.
    void send("add", {})
    // @ts-expect-error It is no stream.
    void listen("add", { delta: 1 })
    return send("add", { delta: 1 })
  }
  expectTypeOf(handle).returns.toEqualTypeOf<Effect.Effect<number, Negative | StoreError, Collections.Remote>>()
})

it("derives the RPCs, the handles and the services of an API", () => {
  const collections = {
    users: DMap.indexed("users", {
      key: Schema.BigInt,
      value: Schema.String,
      indexes: { length: { key: Schema.Int, of: (name) => [name.length] } },
      totals: { names: { key: Schema.String, of: (name) => [name] } }
    }),
    inbox: DQueue.make("inbox", { value: Schema.Date }),
    alarms: DPriorityQueue.make("alarms", { value: Schema.Date })
  }
  type Of<Tag> = Extract<Collections.Rpcs<typeof collections>, { readonly _tag: Tag }>
  expectTypeOf<Rpc.Payload<Of<"users.get">>>().toEqualTypeOf<{ readonly key: bigint }>()
  expectTypeOf<Rpc.Success<Of<"users.get">>>().toEqualTypeOf<Option.Option<string>>()
  expectTypeOf<Rpc.Success<Of<"users.entries.length">>>().toEqualTypeOf<ReadonlyArray<readonly [bigint, string]>>()
  expectTypeOf<Rpc.Payload<Of<"users.totalsAt.names">>>().toEqualTypeOf<{ readonly keys: ReadonlyArray<string> }>()
  const declared = Api.map("users", {
    key: Schema.BigInt,
    value: Schema.String,
    totals: { names: { key: Schema.String } }
  })
  const { get } = Api.remote({ users: declared }).users.totals.names
  expectTypeOf(get("ada")).toEqualTypeOf<Effect.Effect<DMap.Total, StoreError, Collections.Remote>>()
  Api.implement({ users: declared }, { users: collections.users })
  expectTypeOf<Rpc.Error<Of<"inbox.peek">>>().toEqualTypeOf<StoreError | Collections.ServerDefect>()
  expectTypeOf<Collections.Services<typeof collections>>().toEqualTypeOf<Store>()
  const { alarms, inbox } = Collections.remote(collections)
  void alarms.offer(new Date(0), { priority: 1 })
  // @ts-expect-error Only priority queues have priorities.
  void inbox.offer(new Date(0), { priority: 1 })
  // @ts-expect-error A Layer is not a collection.
  expect(() => Collections.rpcs({ layer: Layer.empty })).toThrowErrorMatchingInlineSnapshot(
    `[TypeError: "layer" is not a collection: pass handles from DMap.make and the like]`
  )
})

it("a function or a query that uses a collection of another store can't be served", () => {
  class Archive extends Store.named<Archive>()("archive") {}
  const visits = DCounter.make("visits", { store: Archive })
  const options = { payload: {}, success: Schema.Number, run: () => visits.get }
  const wrong = { fn: ServerFunction.make("fn", options), query: ServerQuery.make("query", options) }
  type Needs<F extends (payload: {}) => unknown> = Effect.Services<ReturnType<F>>
  expectTypeOf<Needs<typeof wrong.fn>>().toEqualTypeOf<Store | Tx.StoreMismatch<Archive>>()
  expectTypeOf<Needs<typeof wrong.query>>().toEqualTypeOf<Needs<typeof wrong.fn>>()
  // @ts-expect-error The transaction is on `Store`.
  Collections.rpcs({ fn: wrong.fn })
  const right = ServerFunction.make("fn", { ...options, store: Archive })
  expectTypeOf<Collections.Services<{ fn: typeof right }>>().toEqualTypeOf<Archive>()
})
