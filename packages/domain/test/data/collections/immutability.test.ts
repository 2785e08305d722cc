/**
 * Mutating a value that was read neither writes it nor changes what others read. Also tests Schema changes that alter
 * how a `DDoc` is divided into cells.
 */
import { describe, expect, it } from "@effect/vitest"
import { Effect, Option, Schema, SubscriptionRef } from "effect"
import { DDoc, DMap, Migrations, Store, View } from "../../../src/index.ts"

class Owner extends Schema.Class<Owner>("Owner")({ name: Schema.mutableKey(Schema.String) }) {}
const Names = Schema.mutable(Schema.Array(Schema.String))
const owner = new Owner({ name: "Ada" })

describe("a value that was read", () => {
  it.effect("from a DDoc is frozen at every depth, before and after the first write", () =>
    Effect.gen(function* () {
      const theme = Schema.Struct({ dark: Schema.mutableKey(Schema.Boolean), fonts: Names })
      const value = Schema.Struct({ theme, owner: Owner, logo: Schema.Uint8Array })
      const initial = { theme: { dark: false, fonts: [] }, owner, logo: Uint8Array.of(1) }
      const doc = DDoc.make("settings", { value, initial })
      for (const dark of [false, true]) {
        if (dark) yield* doc.at("theme").at("dark").set(true)
        const [whole, part] = [yield* doc.get, yield* doc.at("theme").get]
        expect(() => (whole.theme.dark = !dark)).toThrow(TypeError)
        expect(() => (whole.owner.name = "Bob")).toThrow(TypeError)
        expect(() => (part.dark = !dark)).toThrow(TypeError)
        expect(() => part.fonts.push("Arial")).toThrow(TypeError)
        whole.logo[0] = 2
        expect(yield* doc.get).toEqual({ ...initial, theme: { dark, fonts: [] } })
      }
      expect(Object.isFrozen(initial.theme) || Object.isFrozen(owner)).toBe(false)
    }).pipe(Effect.provide(Store.layerMemory))
  )

  it.effect("from a View is frozen, because all its readers share it", () =>
    Effect.gen(function* () {
      const owners = DMap.make("owners", { key: Schema.String, value: Owner })
      yield* owners.set("a", owner)
      const view = yield* View.make(owners.get("a"))
      const shared = Option.getOrThrow((yield* SubscriptionRef.get(view.ref)).value)
      expect(() => (shared.name = "Bob")).toThrow(TypeError)
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
  )
})

describe("a DDoc whose Schema changes", () => {
  const Theme = Schema.Struct({ dark: Schema.optionalKey(Schema.Boolean) })
  const docOf = (theme: Schema.Codec<unknown, unknown>) =>
    DDoc.make("settings", { value: Schema.Struct({ theme: Schema.optional(theme) }), initial: {} })

  it.effect.each([
    [Theme, Schema.NullOr(Theme), "value.theme: had a cell for each field"],
    [Theme.check(Schema.isMinProperties(1)), Theme, "value.theme: was stored in one cell"]
  ] as const)("needs a migration if the storage layout of a field changes: %#", ([old, next, why]) =>
    Effect.gen(function* () {
      yield* docOf(old).at("theme").set({ dark: true })
      const { reason } = yield* Effect.flip(docOf(next).at("theme").get)
      expect([reason._tag, reason.message]).toEqual(["SchemaMismatch", expect.stringContaining(why)])
      const [from, value] = [old, next].map((theme) => Schema.Struct({ theme: Schema.optional(theme) }))
      const migrations = [Migrations.migration(from!, (whole) => whole)]
      const migrated = DDoc.make("settings", { value: value!, initial: {}, migrations })
      expect(yield* migrated.at("theme").get).toEqual({ dark: true })
    }).pipe(Effect.provide(Store.layerMemory))
  )
})
