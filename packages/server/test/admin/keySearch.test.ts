/** A search by key or by an index finds what its text means, or says why no key can match. */
import { Array, Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { run } from "../support/served.ts"
import { client, served } from "./servedDashboard.ts"

const visits = DMap.indexed("visits", {
  key: Schema.Tuple([Schema.String, Schema.Int]),
  value: Schema.Struct({ city: Schema.String, at: Schema.DateFromMillis, left: Schema.NullOr(Schema.Date) }),
  indexes: {
    at: { fields: ["at"] },
    city: { fields: ["city"] },
    place: { fields: ["city", "at"] },
    stay: { fields: ["city", "left"] },
    moment: { fields: ["at", "city"] }
  }
})
const visit = (name: string, n: number, city: string, at: string, left: Date | null = new Date(at)) =>
  [[name, n], { city, at: new Date(at), left }] as const

const find = Effect.fnUntraced(function* (index: string, search: string, more: object = {}) {
  const by = index === "key" ? index : { index }
  const page = yield* (yield* client)["Admin.rows"]({ collection: "visits", section: "entries", by, search, ...more })
  return { ...page, keys: page.rows.map(({ id }) => JSON.parse(id)[1]) }
})

it.each([true, false])("finds days, times, several fields and padded text; with the map: %s", (hasMap) =>
  run(
    Effect.gen(function* () {
      yield* visits.setMany([
        visit("Ada Berg", 1, "New York", "2026-03-28T23:30:05.123Z"),
        visit("Ada Berg", 2, "Oslo", "2026-03-29T21:59:59.999Z"),
        visit("Bao, Jr", 3, "Oslo", "2026-03-29T22:00:00Z", null),
        visit("Cem", 4, " Rome", "2025-12-31T12:00:00Z")
      ])
      // In Berlin, 29 March has 23 hours.
      const berlin = { timeZone: "Europe/Berlin" }
      for (const [index, text, keys, zone] of [
        ["at", "2026-03-29", [2, 3]],
        ["at", "29.3.2026 ", [1, 2], berlin],
        ["at", "2026-03-29 00:30", [1], berlin],
        ["at", "2026-03-29 00:30:05", [1], berlin],
        ["at", "2026-03-29 00:30:04", [], berlin],
        ["at", "2026-03-28T23:30:05.123Z", [1], berlin],
        ["at", "2026-03", [1, 2, 3]],
        ["at", "2025", [4]],
        ["city", " Oslo ", [2, 3]],
        ["city", " Rome", [4]],
        ["place", "New Y", [1]],
        ["place", '"New"', []],
        ["place", "New York 2026-03-28 23:30:05", [1]],
        ["place", "Oslo,2026-03-30", [3], berlin],
        ["place", '["Oslo","2026-03-29"]', [2, 3]],
        ["stay", "Oslo, 2026-03-29", [2]],
        ["stay", '["Oslo",null]', [3]],
        ["stay", "Oslo, null", [3]],
        ["moment", "2026-03-29 00:30:05, New York", [1], berlin],
        ["moment", "2026-03 Os", [2, 3]],
        ["key", "Ada Berg, 2", [2]],
        ["key", "Ada Berg 1 ", [1]],
        ["key", "Bao, Jr", [3]],
        ["key", "Bao, Jr, 3", [3]]
      ] as const)
        expect.soft(yield* find(index, text, zone), `${index}: ${text}`).toMatchObject({ keys, warning: undefined })
      for (const [index, text, why, zone] of [
        ["at", "yesterday", "is not a date"],
        ["at", "2026-03-29 02:30", "when the clocks change", berlin],
        ["at", "2026-03-29", "unknown time zone", { timeZone: "Mars/Olympus" }],
        ["place", "Oslo, 03/04/2026", "is ambiguous"],
        ["place", "Oslo, soon", "in this order: city, at"],
        ["key", '["Ada Berg",1,1]', "only 2 parts"]
      ] as const)
        expect
          .soft(yield* find(index, text, zone), text)
          .toMatchObject({ keys: [], warning: expect.stringContaining(why) })
    }).pipe(Effect.provide(served({ collections: hasMap ? [visits] : [] })))
  )
)

it("pages through the matches of a search that has several meanings, or tests each key", () =>
  run(
    Effect.gen(function* () {
      const all = Array.range(1, 240).map((n) =>
        visit("Ada", n, n % 2 === 0 ? "New York" : "Oslo", new Date(n).toISOString())
      )
      yield* visits.setMany(all)
      for (const [index, text] of [
        ["place", "New York"],
        ["moment", "1970-01-01, New York"]
      ] as const) {
        const keys: Array<unknown> = []
        let cursor: string | undefined
        do {
          const page = yield* find(index, text, { cursor })
          expect(page.keys.length).toBeGreaterThanOrEqual(page.next === undefined ? 1 : 50)
          keys.push(...page.keys)
          cursor = page.next
        } while (cursor !== undefined)
        expect(keys).toEqual(Array.range(1, 120).map((n) => 2 * n))
      }
    }).pipe(Effect.provide(served({ collections: [visits] })))
  ))

it("a search anywhere finds a time only on its day in the person's zone", () =>
  run(
    Effect.gen(function* () {
      const at = "2026-03-11T23:30:00Z"
      yield* visits.setMany([visit("Ada", 1, "Oslo", at), visit("Bao", 2, "Fair of 2026-03-11", "2026-05-01")])
      const admin = yield* client
      for (const [text, expected] of [
        ["2026-03-11", [2]],
        ["2026-03-12", [1]],
        ["left=2026-03-11", []]
      ] as const) {
        const keys = new Set<unknown>()
        let cursor: string | undefined
        do {
          const step = yield* admin["Admin.searchEntries"]({
            collection: "visits",
            text,
            cursor,
            timeZone: "Europe/Berlin"
          })
          for (const { id } of step.rows) keys.add(JSON.parse(id)[1])
          cursor = step.next
        } while (cursor !== undefined)
        expect([...keys], text).toEqual(expected)
      }
    }).pipe(Effect.provide(served({ collections: [visits] })))
  ))
