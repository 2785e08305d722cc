/**
 * Storing can change a value, for example by normalizing a decimal, so that it no longer passes its Schema's checks. A
 * write must reject such a value or key, because it could not be read back.
 */
import { BigDecimal, Context, Duration, Effect, Option, Schema, SchemaGetter, SchemaIssue } from "effect"
import { Workflow } from "effect/workflow"
import { expect, it } from "vitest"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { DDoc, DJobs, DMap, DQueue, DSet, Store } from "../../../src/index.ts"
import { StampSchema } from "../../../src/data/schema/keys/Key.ts"
import { mayFailOnRead } from "../../../src/data/schema/codec/readBack.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { waiting } from "../../support/schemas/schemaKinds.ts"

type AnySchema = Schema.Codec<any, any>

const run = <A, E>(program: Effect.Effect<A, E, Store>) => Effect.runPromise(Effect.provide(program, Store.layerMemory))

const decimal = BigDecimal.fromStringUnsafe
/** The first keeps its two digits. The second is stored with the scale -2, and as JSON with the scale 0. */
const [kept, normalized] = [decimal("19.99"), decimal("100.00")]
const hasCents = ({ scale }: BigDecimal.BigDecimal) => scale === 2
const Money = Schema.BigDecimal.check(Schema.makeFilter(hasCents))
const amountHasCents = Schema.makeFilter(({ amount }: { readonly amount: BigDecimal.BigDecimal }) => hasCents(amount))
const allHaveCents = Schema.makeFilter((all: Iterable<BigDecimal.BigDecimal>) => [...all].every(hasCents))
const Payment = Schema.Struct({ amount: Schema.BigDecimal })
class CheckedPayment extends Schema.Class<CheckedPayment>("CheckedPayment")(Payment.check(amountHasCents)) {}

const Guarded = Schema.declare(
  (input): input is BigDecimal.BigDecimal => BigDecimal.isBigDecimal(input) && hasCents(input),
  {
    toCodec: () =>
      Schema.link<BigDecimal.BigDecimal>()(Schema.BigDecimal, {
        decode: SchemaGetter.passthrough(),
        encode: SchemaGetter.passthrough()
      })
  }
)

const Refusing = Schema.BigDecimal.pipe(
  Schema.decode({
    decode: SchemaGetter.transformEffect((given) =>
      hasCents(given) ? Effect.succeed(given) : Effect.fail(new SchemaIssue.InvalidValue({}))
    ),
    encode: SchemaGetter.passthrough()
  })
)

const Rounded = Schema.Finite.pipe(
  Schema.decodeTo(Schema.Finite.check(Schema.isGreaterThan(0)), {
    decode: SchemaGetter.passthrough(),
    encode: SchemaGetter.transform(Math.round)
  })
)

const Trimmed = Schema.String.pipe(
  Schema.decodeTo(Schema.NonEmptyString, { decode: SchemaGetter.trim(), encode: SchemaGetter.passthrough() })
)

/** A Schema, a value that it reads back, and a valid value that it would not. */
type Case = readonly [schema: AnySchema, readable: unknown, unreadable: unknown]

const ofDecimals = (schema: AnySchema, make: (amount: BigDecimal.BigDecimal) => unknown = (amount) => amount): Case => [
  schema,
  make(kept),
  make(normalized)
]

const keys: Readonly<Record<string, Case>> = {
  "a decimal": ofDecimals(Money),
  "a tuple": ofDecimals(Schema.Tuple([Schema.BigDecimal]).check(allHaveCents), (amount) => [amount]),
  "a union": ofDecimals(
    Schema.NullOr(Schema.BigDecimal).check(Schema.makeFilter((each) => each === null || hasCents(each)))
  ),
  "a decimal as text": ofDecimals(Schema.BigDecimalFromString.check(Schema.makeFilter(hasCents))),
  "a rounded number": [Rounded, 1, 0.4],
  "a duration": [
    Schema.Duration.check(Schema.makeFilter(({ value }) => value._tag === "Nanos")),
    Duration.nanos(1n),
    Duration.nanos(1_000_000n)
  ]
}

const values: Readonly<Record<string, Case>> = {
  ...keys,
  "a duration": [
    Schema.Duration.check(Schema.makeFilter(({ value }) => value._tag !== "Nanos")),
    Duration.infinity,
    Duration.millis(1)
  ],
  "a field": ofDecimals(Schema.Struct({ amount: Money }), (amount) => ({ amount })),
  "a struct": ofDecimals(Payment.check(amountHasCents), (amount) => ({ amount })),
  "a class": ofDecimals(CheckedPayment, (amount) => new CheckedPayment({ amount })),
  "an array": ofDecimals(Schema.Array(Schema.BigDecimal).check(allHaveCents), (amount) => [amount]),
  "an option": ofDecimals(Schema.Option(Money), Option.some),
  "a set in a field": ofDecimals(
    Schema.Struct({ all: Schema.ReadonlySet(Schema.BigDecimal).check(allHaveCents) }),
    (amount) => ({ all: new Set([amount]) })
  ),
  "a field with a default": ofDecimals(
    Schema.Struct({ amount: Money.pipe(Schema.withDecodingDefaultKey(Effect.succeed(kept))) }),
    (amount) => ({ amount })
  ),
  "a Schema that waits": ofDecimals(waiting(Money)),
  "the guard of a declared type": ofDecimals(Guarded),
  "a transformation that refuses": ofDecimals(Refusing),
  "a rounded field": [Schema.Struct({ n: Rounded }), { n: 1 }, { n: 0.4 }],
  "a trimmed string": [Trimmed, "a", " "],
  "the order of a record": [
    Schema.Record(Schema.String, Schema.Int).check(Schema.makeFilter((record) => Object.keys(record)[0] === "b")),
    { b: 1, c: 1 },
    { b: 1, a: 1 }
  ],
  "a subclass of Uint8Array": [
    Schema.Uint8Array.check(Schema.makeFilter((bytes) => bytes.length === 0 || Buffer.isBuffer(bytes))),
    new Uint8Array(),
    Buffer.of(1)
  ]
}

const expectRefusal = Effect.fnUntraced(function* (write: Effect.Effect<unknown, StoreError, Store>) {
  expect((yield* Effect.flip(write)).reason._tag).toBe("InvalidInput")
})

it.each(Object.entries(values))(
  "refuses a value that would fail a check when it is read: %s",
  (_, [value, readable, unreadable]) =>
    run(
      Effect.gen(function* () {
        const queue = DQueue.make("queue", { value })
        expect(Schema.is(value)(unreadable)).toBe(true)
        yield* expectRefusal(queue.offer(unreadable))
        yield* queue.offer(readable)
        expect(Schema.is(value)(yield* queue.take)).toBe(true)
      })
    )
)

it.each(Object.entries(keys))(
  "refuses a key that would fail a check when it is read: %s",
  (_, [value, readable, unreadable]) =>
    run(
      Effect.gen(function* () {
        const set = DSet.make("set", { value: value as Schema.Codec<unknown, string> })
        expect(Schema.is(value)(unreadable)).toBe(true)
        yield* expectRefusal(set.add(unreadable))
        yield* set.add(readable)
        expect(yield* set.values()).toHaveLength(1)
      })
    )
)

it("refuses a struct that passes its check only with a field that it does not declare", () => {
  const value = Schema.Struct({ a: Schema.Int }).check(Schema.makeFilter((struct) => "b" in struct))
  const wider = { a: 1, b: 1 }
  return run(expectRefusal(DQueue.make("queue", { value }).offer(wider)))
})

it("a key that would not read back is accepted in range bounds and indexes, but refused in totals", () =>
  run(
    Effect.gen(function* () {
      const set = DSet.make("set", { value: Money })
      yield* set.add(kept)
      expect(yield* set.values({ until: normalized })).toHaveLength(1)
      const options = { key: Schema.Int, value: Schema.Int }
      const amount = { key: Money, of: () => [normalized] }
      const map = DMap.indexed("map", { ...options, indexes: { amount } })
      yield* map.set(1, 1)
      expect(yield* map.by.amount.get(normalized)).toEqual([[1, 1]])
      yield* expectRefusal(DMap.indexed("totals", { ...options, totals: { amount } }).set(1, 1))
    })
  ))

it("DDoc and DJobs refuse a value that would not read back", () =>
  run(
    Effect.gen(function* () {
      const value = Payment.check(amountHasCents)
      yield* expectRefusal(
        DDoc.make("doc", { value: Schema.Struct({ value }), initial: { value: { amount: kept } } })
          .at("value")
          .set({ amount: normalized })
      )
      yield* expectRefusal(DJobs.make("jobs", { value }).add({ amount: normalized }))
    })
  ))

it.each([
  ["is forbidden", Effect.fail(new SchemaIssue.Forbidden({}))],
  ["dies", Effect.die("no private key")]
])("accepts a checked struct from a writer whose decoder %s", (_, withoutKey) => {
  const HasKey = Context.Reference("test/HasKey", { defaultValue: () => false })
  const secret = Schema.String.pipe(
    Schema.decode({
      decode: SchemaGetter.transformEffect((text: string) =>
        HasKey.use((hasKey) => (hasKey ? Effect.succeed(text.slice(1)) : withoutKey))
      ),
      encode: SchemaGetter.transform((text: string) => `#${text}`)
    })
  )
  const value = Schema.Struct({ secret: Schema.NullOr(secret), amount: Schema.BigDecimal }).check(amountHasCents)
  const queue = DQueue.make("queue", { value })
  const withKey = Effect.provideService(HasKey, true)
  return run(
    Effect.gen(function* () {
      yield* queue.offer({ secret: "a", amount: kept })
      expect((yield* withKey(queue.take)).secret).toBe("a")
      yield* expectRefusal(withKey(queue.offer({ secret: "a", amount: normalized })))
    })
  )
})

it("starts no workflow whose payload no worker could read", () => {
  const Pay = Workflow.make("Pay", { payload: { amount: Money }, idempotencyKey: ({ amount }) => String(amount) })
  const starts = (amount: BigDecimal.BigDecimal) =>
    Effect.map(Effect.exit(Pay.execute({ amount }, { discard: true })), ({ _tag }) => _tag)
  return run(
    Effect.gen(function* () {
      expect([yield* starts(kept), yield* starts(normalized)]).toEqual(["Success", "Failure"])
    }).pipe(Effect.provide(WeftWorkflow.layer()))
  )
})

it("skips the trial decoding if no check of the Schema can see the changed stored form", () => {
  class Plain extends Schema.Class<Plain>("Plain")({ amount: Schema.BigDecimal, count: Schema.Int, at: Schema.Date }) {}
  const schemas = [
    Schema.BigDecimal,
    Plain,
    StampSchema,
    Schema.OptionFromNullOr(Schema.BigDecimal),
    Schema.Struct({ amount: Schema.BigDecimal.pipe(Schema.withDecodingDefaultKey(Effect.succeed(kept))) }),
    Schema.Struct({ amount: Schema.BigDecimal, tags: Schema.Array(Schema.NonEmptyString).check(Schema.isMaxLength(3)) })
  ]
  expect(schemas.filter(({ ast }) => mayFailOnRead(ast))).toEqual([])
})
