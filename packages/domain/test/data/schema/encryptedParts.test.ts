/** Keys are stored decoded. So a part that its Schema encrypts must never become a key, or a part of one. */
import { createCipheriv, createDecipheriv, createHmac } from "node:crypto"
import { gunzipSync, gzipSync } from "node:zlib"
import { Context, Effect, Layer, Logger, Option, Redacted, Schema, SchemaGetter } from "effect"
import { describe, expect, it } from "vitest"
import { DCounter, DMap, DSet, Migrations, Store, type StoreError } from "@weft/domain"
import { fromBytes } from "../../../src/core/keys/Key.ts"

const secret = "ada@example.org"
const cipherKey = Buffer.alloc(32, 1)

const transforming = <A, B>(
  from: Schema.Codec<A, any>,
  to: Schema.Codec<B>,
  encode: (b: B) => A,
  decode: (a: A) => B
) => from.pipe(Schema.decodeTo(to, { decode: SchemaGetter.transform(decode), encode: SchemaGetter.transform(encode) }))

let ivs = 0
const encrypt = (text: string, n: number): Uint8Array => {
  const iv = Buffer.from(String(n).padStart(16))
  return Buffer.concat([iv, createCipheriv("aes-256-ctr", cipherKey, iv).update(text)])
}
const decrypt = (bytes: Uint8Array) =>
  createDecipheriv("aes-256-ctr", cipherKey, bytes.subarray(0, 16)).update(bytes.subarray(16)).toString()

const Encrypted = transforming(Schema.Uint8Array, Schema.String, (text) => encrypt(text, ++ivs), decrypt)
const ciphers: Record<string, Schema.Codec<string, string | Uint8Array>> = {
  "a fixed IV, and a check": transforming(
    Schema.Uint8Array,
    Schema.String.check(Schema.isPattern(/@/)),
    (text) => encrypt(text, 0),
    decrypt
  ),
  "a random IV": Encrypted,
  "a fixed IV": transforming(Schema.Uint8Array, Schema.String, (text) => encrypt(text, 0), decrypt),
  "a fixed IV, as base64": transforming(
    Schema.Uint8ArrayFromBase64,
    Schema.String,
    (text) => encrypt(text, 0),
    decrypt
  ),
  "a random IV, as text": transforming(
    Schema.String,
    Schema.String,
    (text) => Buffer.from(encrypt(text, ++ivs)).toString("hex"),
    (hex) => decrypt(Buffer.from(hex, "hex"))
  )
}

type Run = Effect.Effect<unknown, any, Store>

const run = (effect: Run, store: Layer.Layer<Store, unknown> = Store.layerMemory) =>
  Effect.runPromise(Effect.provide(Effect.asVoid(effect), [store, Logger.layer([])]))

const isStoredInClear = Effect.gen(function* () {
  const { engine } = yield* Store
  const { ranges } = yield* engine.backend.read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
  return ranges[0]!.some(({ cell, key }) => (key + fromBytes(cell.value.bytes)).includes(secret))
})

const expectRefusal = Effect.fnUntraced(function* (write: Run) {
  const error: StoreError = yield* Effect.flip(write) as Effect.Effect<any, never, Store>
  expect(error.message).toContain("would be stored in clear")
  expect(yield* isStoredInClear).toBe(false)
})

const key = Schema.Int
const indexed = (value: Schema.Codec<any, any>, ...fields: Array<string>): DMap.DMap<any, any> =>
  DMap.indexed("c", { key, value, indexes: { at: { fields } } } as any) // any Schema, any field

describe.each(Object.entries(ciphers))("a cipher with %s", (_, email) => {
  const map = () => DMap.make("c", { key: email, value: key })
  const value = Schema.Struct({ email })
  const writes: Record<string, () => Run> = {
    set: () => map().set(secret, 1),
    setMany: () => map().setMany([[secret, 1]]),
    getAndSet: () => map().getAndSet(secret, 1),
    getOrSet: () => map().getOrSet(secret, () => 1),
    compareAndSet: () => map().compareAndSet(secret, "empty", 1),
    modifyAt: () => map().modifyAt(secret, () => Option.some(1)),
    "a part of a key": () => DMap.make("c", { key: Schema.Tuple([key, email]), value: key }).set([1, secret], 1),
    add: () => DSet.make("c", { value: email }).add(secret),
    addMany: () => DSet.make("c", { value: email }).addMany([secret]),
    "a counter": () => DCounter.byKey("c", { key: email }).add(secret, 1),
    addAndGet: () => DCounter.byKey("c", { key: email }).addAndGet(secret, 1),
    "an index": () => indexed(value, "email").set(1, { email: secret }),
    "the key of an index": () =>
      DMap.indexed("c", { key, value, indexes: { at: { key: email, of: (each) => [each.email] } } }).set(1, {
        email: secret
      }),
    "what `of` returns": () =>
      DMap.indexed("c", { key, value, indexes: { at: { key: Schema.String, of: (each) => [each.email] } } }).set(1, {
        email: secret
      }),
    "a part of a total's group, in lower case": () => {
      const group = Schema.Tuple([key, Schema.String])
      return DMap.indexed("c", {
        key,
        value,
        totals: { at: { key: group, of: (each, id) => [[id, each.email.toLowerCase()] as const] } }
      }).set(1, { email: secret.toUpperCase() })
    },
    "a total": () => DMap.indexed("c", { key, value, totals: { at: { fields: ["email"] } } }).set(1, { email: secret })
  }
  it.each(Object.entries(writes))("is refused in %s", (_, write) => run(expectRefusal(write())))
})

class Person extends Schema.Class<Person>("Person")({ id: key, email: Encrypted }) {}
const Plain = Schema.Struct({ id: key, email: Schema.String })
const Mixed = Schema.Struct({ id: key, email: Encrypted })
const entry = { id: 1, email: secret }
const at = (schema: Schema.Constraint) => Schema.make<Schema.Codec<any, any>>(Schema.Struct({ at: schema }).ast)

/** The Schema, the field, an entry that has the secret, and one before it that lacks it. */
const places: Record<string, readonly [Schema.Codec<any, any>, string, unknown, unknown?]> = {
  "a class": [Person, "email", new Person(entry)],
  "a struct in a struct": [at(Mixed), "at.email", { at: entry }],
  "an optional field": [at(Schema.optional(Encrypted)), "at", { at: secret }, {}],
  "a field that may be null": [at(Schema.NullOr(Encrypted)), "at", { at: secret }, { at: null }],
  "an Option": [at(Schema.Option(Encrypted)), "at", { at: Option.some(secret) }, { at: Option.none() }],
  "an Option from null": [
    at(Schema.OptionFromNullOr(Encrypted)),
    "at",
    { at: Option.some(secret) },
    { at: Option.none() }
  ],
  "an array": [at(Schema.Array(Encrypted)), "at", { at: [secret] }, { at: [] }],
  "a renamed field": [Mixed.pipe(Schema.encodeKeys({ email: "mail" })), "email", entry],
  "encrypted JSON": [Encrypted.pipe(Schema.decodeTo(Schema.fromJsonString(Plain))), "email", entry],
  "a struct that encrypts by itself": [
    transforming(
      Schema.Struct({ id: key, email: Schema.Uint8Array }),
      Plain,
      ({ email, id }) => ({ id, email: encrypt(email, ++ivs) }),
      ({ email, id }) => ({ id, email: decrypt(email) })
    ),
    "email",
    entry
  ]
}

it.each(Object.entries(places))("an index refuses an encrypted field in %s", (_, [value, field, given, without]) =>
  run(
    Effect.gen(function* () {
      const map = indexed(value, field)
      if (without !== undefined) yield* map.set(0, without)
      yield* expectRefusal(map.set(1, given))
    })
  )
)

it("a total may sum any number but an encrypted one", () =>
  run(
    Effect.gen(function* () {
      const salary = Encrypted.pipe(Schema.decodeTo(Schema.NumberFromString))
      const value = Schema.Struct({ id: key, salary, lines: Schema.Array(Schema.Struct({ salary, cents: key })) })
      const given = { id: 1, salary: 7, lines: [{ salary: 7, cents: 5 }] }
      const summing = (name: string, sum: (each: typeof value.Type) => number) =>
        DMap.indexed(name, { key, value, totals: { all: { fields: ["id"], sum } } })
      yield* expectRefusal(summing("a", (each) => 100 * each.salary).set(1, given))
      yield* expectRefusal(summing("b", ({ lines }) => lines.reduce((n, line) => n + line.salary, 0)).set(1, given))
      const plain = summing("c", ({ lines }) => lines.reduce((n, line) => n + line.cents, lines.length))
      yield* plain.set(1, given)
      expect(yield* plain.totals.all.get(1)).toEqual({ count: 1, sum: 6 })
    })
  ))

it("a new index stores no encrypted field of the existing entries, which stay readable", () =>
  run(
    Effect.gen(function* () {
      yield* DMap.make("c", { key, value: Mixed }).set(1, entry)
      const map = DMap.indexed("c", { key, value: Mixed, indexes: { email: { fields: ["email"] } } })
      expect(JSON.stringify(yield* Migrations.check([map]))).toContain("would be stored in clear")
      yield* expectRefusal(map.by.email.values())
      expect(yield* map.remove(1)).toEqual(Option.some(entry))
    })
  ))

it("what was stored in clear before can still be found and removed", () =>
  run(
    Effect.gen(function* () {
      const handles = (email: Schema.Codec<string, string>) => ({
        set: DSet.make("set", { value: email }),
        map: DMap.indexed("map", { key, value: Schema.Struct({ email }), indexes: { email: { fields: ["email"] } } })
      })
      const asText = ciphers["a random IV, as text"] as Schema.Codec<string, string>
      const fixed = (text: string) => Buffer.from(encrypt(text, 0)).toString("hex")
      const before = handles(transforming(Schema.String, Schema.String, fixed, Schema.decodeSync(asText)))
      yield* Effect.all([before.set.add(secret), before.map.set(1, { email: secret })])
      const { map, set } = handles(asText)
      expect(yield* Effect.isFailure(map.set(2, { email: secret }))).toBe(true)
      expect(JSON.stringify(yield* Migrations.check([map]))).toContain("would be stored in clear")
      const start = Effect.scoped(Layer.build(Migrations.layerCheck([map])))
      expect((yield* Effect.flip(start)).message).toContain("would be stored in clear")
      expect([yield* set.has(secret), yield* map.by.email.keys({ equals: secret })]).toEqual([true, [1]])
      yield* Effect.all([set.remove(secret), map.remove(1)])
      expect(yield* isStoredInClear).toBe(false)
    })
  ))

it("a store that encrypts is refused, and one that does not keeps its keys", async () => {
  const Encrypts = Context.Reference("Encrypts", { defaultValue: () => false })
  const encode = SchemaGetter.transformEffect((text: string) =>
    Encrypts.useSync((is) => (is ? `${++ivs}:${text}` : `:${text}`))
  )
  const decode = SchemaGetter.transform((text: string) => text.split(":")[1]!)
  const set = DSet.make("c", { value: Schema.String.pipe(Schema.decode({ decode, encode })) })
  await run(set.add(secret))
  await run(expectRefusal(set.add(secret)), Layer.provideMerge(Store.layerMemory, Layer.succeed(Encrypts, true)))
})

const bytes = (encoding: BufferEncoding) =>
  transforming(
    Schema.Uint8Array,
    Schema.String,
    (text) => Buffer.from(text, encoding),
    (all) => Buffer.from(all).toString(encoding)
  )

const harmless: Record<string, readonly [Schema.Codec<any, any>, unknown]> = {
  "lower case": [transforming(Schema.String, Schema.String, (text) => text.toLowerCase(), String), "ada"],
  "a number as text": [Schema.NumberFromString, 7],
  "a date": [Schema.DateFromString, new Date(0)],
  base64: [Schema.StringFromBase64, "ada"],
  "text as its bytes": [bytes("utf8"), "ada"],
  "UTF-16": [bytes("utf16le"), "ada"],
  "compressed text": [
    transforming(Schema.Uint8Array, Schema.String, gzipSync, (all) => String(gunzipSync(all))),
    "ada"
  ],
  "an IPv6 address as its bytes": [
    transforming(
      Schema.Uint8Array,
      Schema.String,
      (text) => Buffer.alloc(16).fill(Number(text.slice(2)), 15),
      (all) => `::${all[15]}`
    ),
    "::1"
  ],
  "hex as its bytes": [bytes("hex"), "00ff"]
}

it.each(Object.entries(harmless))("%s can be a key and an indexed field", (_, [schema, value]) =>
  run(
    Effect.gen(function* () {
      const set = DSet.make("set", { value: schema as Schema.Codec<any, string> })
      yield* set.add(value)
      expect(yield* set.values()).toEqual([value])
      const map: any = indexed(at(schema), "at")
      yield* map.set(1, { at: value }) as Run
      expect(yield* map.by.at.keys({ equals: value }) as Run).toEqual([1])
    })
  )
)

it.each(
  Object.entries({
    "beside an encrypted field": [Mixed, entry],
    "beside one in a class": [Person, new Person(entry)],
    "beside one in JSON text": [
      Schema.fromJsonString(Schema.Struct({ id: key, email: ciphers["a random IV, as text"]! })),
      entry
    ],
    "in compressed JSON": [
      transforming(Schema.Uint8Array, Schema.String, gzipSync, (all) => gunzipSync(all).toString()).pipe(
        Schema.decodeTo(Schema.fromJsonString(Plain))
      ),
      entry
    ]
  } as const)
)("a plain field %s can be indexed", (_, [value, given]) =>
  run(
    Effect.gen(function* () {
      const map: any = indexed(value, "id")
      yield* map.set(1, given) as Run
      expect(yield* map.by.at.keys({ equals: 1 }) as Run).toEqual([1])
    })
  )
)

it("`of` may return a part of an encrypted field, and a plain field with the same text", () =>
  run(
    Effect.gen(function* () {
      const value = Schema.Struct({ login: Schema.String, email: Encrypted })
      const indexing = (name: string, of: (each: typeof value.Type) => ReadonlyArray<string>) =>
        DMap.indexed(name, { key, value, indexes: { at: { key: Schema.String, of } } })
      const ends = indexing("ends", ({ email }) => [email.slice(-4)])
      const logins = indexing("logins", ({ email, login }) => (email === "" ? [] : [login]))
      yield* Effect.all([ends.set(1, { login: "", email: "1234" }), logins.set(1, { login: secret, email: secret })])
      expect([yield* ends.by.at.keys(), yield* logins.by.at.keys()]).toEqual([[1], [1]])
    })
  ))

it("an entry without keys does not hide that `of` returns an encrypted field", () =>
  run(
    Effect.gen(function* () {
      const of = ({ email, id }: typeof entry) => (email.includes("@") && id > 0 ? [email] : [])
      const map = DMap.indexed("c", { key, value: Mixed, indexes: { at: { key: Schema.String, of } } })
      yield* map.set(0, { ...entry, id: 0 })
      yield* expectRefusal(map.set(1, entry))
    })
  ))

it("a keyed hash can be indexed, and a secret that a fixed IV encrypts can be a key", () =>
  run(
    Effect.gen(function* () {
      const hash = (text: string) => createHmac("sha256", cipherKey).update(text).digest("base64")
      const indexes = { email: { key: Schema.String, of: ({ email }: typeof entry) => [hash(email)] } }
      const map = DMap.indexed("map", { key, value: Mixed, indexes })
      yield* map.set(1, entry)
      expect(yield* map.by.email.keys({ equals: hash(secret) })).toEqual([1])
      const value = transforming(
        Schema.Uint8Array,
        Schema.toType(Schema.Redacted(Schema.String)),
        (text) => encrypt(Redacted.value(text), 0),
        (all) => Redacted.make(decrypt(all))
      )
      expect(
        yield* DSet.make("set", { value: value as Schema.Codec<any, Uint8Array> }).add(Redacted.make(secret))
      ).toBe(true)
      expect(yield* isStoredInClear).toBe(false)
    })
  ))
