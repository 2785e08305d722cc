/** The dashboard and the commands save what was typed, or refuse it. `test/text` has the spellings. */
import { BigDecimal, DateTime, Effect, Layer, Option, Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreTupleSpace } from "@weft/tuplespace"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { client, served } from "./servedDashboard.ts"

const Person = Schema.Struct({
  born: Schema.Date,
  seen: Schema.DateTimeUtcFromMillis,
  balance: Schema.BigDecimal,
  visits: Schema.Finite,
  nickname: Schema.NullOr(Schema.String),
  code: Schema.Union([Schema.Int, Schema.String]),
  note: Schema.optionalKey(Schema.String),
  token: Schema.Redacted(Schema.String)
})
const people = DMap.indexed("people", { key: Schema.Int, value: Person, indexes: { born: { fields: ["born"] } } })
const ada = {
  born: new Date("1985-03-04"),
  seen: DateTime.makeUnsafe(5000),
  balance: BigDecimal.fromStringUnsafe("1.234"),
  visits: 1,
  nickname: "A",
  code: "7",
  note: "old",
  token: Redacted.make("SECRET")
}
const address = { collection: "people", id: "1" }

it.each([true, false])("the editor saves what was typed, or refuses; with the application's map: %s", (hasHandle) =>
  run(
    Effect.gen(function* () {
      const admin = yield* client
      yield* people.set(1, ada)
      const edit = Effect.fnUntraced(function* (typed: { text: string } | { fields: Array<[string, string]> }) {
        const { version } = (yield* admin["Admin.entry"](address))!
        yield* admin["Admin.edit"]({ ...address, version, ...typed })
      })
      for (const [name, text, why] of [
        ["balance", "", "balance: Expected a number, but it is empty"],
        ["born", "1985-02-30", "not a day of the calendar"],
        ["born", "03.04.1985", "ambiguous"],
        ["born", "3", "not a date"],
        ["seen", "1985-03-04 10:00", "no time zone"],
        ["seen", "2026", "ambiguous"],
        ["visits", "1.000", "ambiguous"],
        ["balance", "1.000", "ambiguous"],
        ["visits", "9007199254740993", "would be rounded"],
        ["token", '{"$weft":"redacted"}', "has a mask"]
      ] as const)
        expect((yield* Effect.flip(edit({ fields: [[name, text]] }))).message).toContain(why)
      expect((yield* Effect.flip(edit({ text: '{"born":"1985-02-30"}' }))).message).toContain("born: ")
      expect(Option.getOrThrow(yield* people.get(1))).toEqual(ada)

      const typed = { born: "31.1.1985", seen: "2025-01-31", visits: "1,5", nickname: "null", code: "8", note: "" }
      yield* edit({ fields: Object.entries(typed) })
      const { note: _, ...kept } = ada
      const saved = Option.getOrThrow(yield* people.get(1))
      const [born, seen] = [new Date("1985-01-31"), DateTime.makeUnsafe("2025-01-31")]
      expect(saved).toEqual({ ...kept, born, seen, visits: 1.5, nickname: null, code: 8 })
      expect(Redacted.value(saved.token)).toBe("SECRET")
    }).pipe(Effect.provide(served({ collections: hasHandle ? [people] : [] })))
  )
)

it("a search in an index finds the date that was meant, or says why not", () =>
  run(
    Effect.gen(function* () {
      const admin = yield* client
      yield* people.set(1, ada)
      const find = (search: string) =>
        admin["Admin.rows"]({ collection: "people", section: "entries", by: { index: "born" }, search })
      expect((yield* find("4 March 1985 ")).rows).toHaveLength(1)
      expect(yield* find("03.04.1985")).toMatchObject({ rows: [], warning: expect.stringContaining("ambiguous") })
    }).pipe(Effect.provide(served({ collections: [people] })))
  ))

it("commands read keys, values, tuples and the paths of locks by the same rule", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const inStore = Effect.provide(yield* Layer.build(Store.layer(backend)))
      const command = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve({}, backend)}` })
      const weft = (...words: Array<string>) => Effect.promise(() => command(...words))
      const days = DMap.make("days", { key: Schema.BigInt, value: Schema.Struct({ on: Schema.Date }) })
      const events = StoreTupleSpace.make("events", { tuple: Schema.Tuple([Schema.String, Schema.Date]) })
      yield* inStore(Effect.andThen(days.set(1n, { on: new Date(0) }), events.out(["first", new Date(0)])))

      expect((yield* weft("set", "days", "1", '{"on":"2025-02-30"}')).errors).toContain('on: "2025-02-30" is not a day')
      expect((yield* weft("delete", "days", "")).errors).toContain("it is empty")
      yield* weft("set", "days", "9007199254740993", '{"on":"31.01.2025"}')
      expect(yield* inStore(days.entries())).toEqual([
        [1n, { on: new Date(0) }],
        [9_007_199_254_740_993n, { on: new Date("2025-01-31") }]
      ])

      expect((yield* weft("tuple", "out", "events", "7", "3")).errors).toContain("is not a date")
      yield* weft("tuple", "out", "events", "7", "31.01.2025")
      expect((yield* weft("tuple", "take", "events", '"7"', "_", "--json")).printed).toBe(
        '["7","2025-01-31T00:00:00.000Z"]'
      )
      expect((yield* weft("lock", "free", '["accounts",9007199254740993]')).errors).toContain("path")
    })
  ))

it("`weft set` saves what was typed, or refuses", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const inStore = Effect.provide(yield* Layer.build(Store.layer(backend)))
      const command = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve({}, backend)}` })
      const set = (name: string, text: string) => Effect.promise(() => command("set", name, "1", text))
      const balances = DMap.make("balances", { key: Schema.Int, value: Person.fields.balance })
      const days = DMap.make("days", { key: Schema.Int, value: Person.fields.born })
      const names = DMap.make("names", { key: Schema.Int, value: Person.fields.nickname })
      yield* inStore(Effect.all([balances.set(1, ada.balance), days.set(1, ada.born), names.set(1, "A")]))
      for (const [name, text, why] of [
        ["balances", "", "it is empty"],
        ["days", "1985-02-30", "not a day of the calendar"],
        ["days", "03.04.1985", "ambiguous"],
        ["days", "3", "not a date"],
        ["days", "1985-03-04 10:00", "no time zone"]
      ] as const)
        expect((yield* set(name, text)).errors).toContain(why)
      expect(yield* inStore(Effect.all([balances.values(), days.values()]))).toEqual([[ada.balance], [ada.born]])
      yield* set("names", "null")
      expect(yield* inStore(names.values())).toEqual([null])
      yield* set("names", '"null"')
      expect(yield* inStore(names.values())).toEqual(["null"])
    })
  ))
