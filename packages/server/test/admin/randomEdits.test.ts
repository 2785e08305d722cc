/** For random Schemas, an edit changes only what was edited. This drives the editor's own draft against a server. */
import { Effect, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { exactText } from "@weft/domain/test/schemas/exactText"
import { build, drawStruct, formatPlan } from "@weft/domain/test/schemas/Plan"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Drafts from "../../dashboard/draft.ts"
import { withLineEnds, withNewlines } from "../../dashboard/lineEnds.ts"
import { run } from "../support/served.ts"
import { client, served } from "./servedDashboard.ts"

type Fields = Readonly<Record<string, unknown>>

const drawMap = (random: Prng.Prng, i: number) => {
  const plan = drawStruct(random, 2)
  const { drawValue, schema } = build(plan)
  const map = DMap.make(`map ${i}`, { key: Schema.Int, value: schema })
  const draw = () => drawValue(random) as Fields
  // Milliseconds near 1970 are refused as ambiguous, unless they are stored already.
  let other = draw()
  while (exactText(other).includes("Utc(-1)")) other = draw()
  return { map, plan, mine: draw(), other }
}

/** A form has one way to show a field without a value. */
const textOf = (fields: Fields) =>
  exactText(Object.fromEntries(Object.entries(fields).filter(([, it]) => it !== undefined)))

it("an edit changes only what was edited, and broken JSON changes nothing", { timeout: 600_000 }, () => {
  const random = Prng.make(Prng.chooseSeed())
  const drawn = Array.from({ length: isFullScale ? 500 : 12 }, (_, i) => drawMap(random, i))
  return run(
    Effect.gen(function* () {
      const admin = yield* client
      for (const { map, mine, other, plan } of drawn) {
        const open = (id: string) =>
          Effect.map(admin["Admin.entry"]({ collection: map.name, id }), (base) => ({ base: base!, fields: new Map() }))
        const save = (draft: Drafts.Draft) =>
          admin["Admin.edit"]({
            collection: map.name,
            id: "1",
            timeZone: "Asia/Tokyo",
            withOutcome: true,
            ...Drafts.editOf(draft)
          })
        const stored = Effect.map(map.get(1), (found) => Option.getOrThrow(found) as Fields)
        yield* map.set(2, other)
        const source = yield* open("2")
        const field = random.pick(Drafts.fieldsOf(source.base))
        const { name } = field
        // A person types what the editor shows for the same field of another entry.
        const typed = Drafts.typedIn(source, field)
        const isJson = Drafts.formOf(field, typed) === "JSON" && /["\]}]$/.test(typed.text)
        for (const isAsJson of [false, true]) {
          const what = `${name} = ${typed.text} in ${formatPlan(plan)}. Replay: WEFT_SEED=${random.seed}`
          yield* map.set(1, mine)
          const { base } = yield* open("1")
          const draftOf = (text: string): Drafts.Draft => {
            const draft = { base, fields: new Map([[name, { ...typed, text }]]) }
            return isAsJson ? { ...draft, json: Drafts.jsonTextOf(draft) } : draft
          }
          if (isJson)
            expect(yield* save(draftOf(typed.text.slice(0, -1))), what).toMatchObject({ path: isAsJson ? [] : [name] })
          expect(yield* save(draftOf(typed.text)), what).not.toHaveProperty("refusal")
          const { [name]: edited, ...rest } = yield* stored
          const { [name]: _, ...before } = mine
          expect(exactText(rest), what).toBe(exactText(before))
          expect(textOf({ edited }), what).toBe(textOf({ edited: other[name] }))
        }
      }
    }).pipe(Effect.provide(served({ collections: drawn.map(({ map }) => map) })))
  )
})

it("typing into a text changes no line end but those that are typed or deleted", () => {
  const random = Prng.make(Prng.chooseSeed())
  for (let i = 0; i < 200; i++) {
    const lines = Array.from(
      { length: random.between(1, 5) },
      (_, n) => `${n}:${n}${random.pick(["\r\n", "\n", "\r"])}`
    )
    const stored = lines.join("")
    const at = random.below(lines.length)
    const added = stored.includes("\r\n") ? "\r\n" : "\n"
    const edits = [
      lines.toSpliced(at, 1),
      lines.toSpliced(at, 0, `new${added}`),
      lines.with(at, `x${lines[at]}`),
      lines.with(at, lines[at]!.replace(":", added)),
      [...lines, "last"]
    ]
    for (const expected of edits.map((each) => each.join("")))
      expect(withLineEnds(withNewlines(expected), stored, stored), `WEFT_SEED=${random.seed}`).toBe(expected)
  }
  expect(withLineEnds("a\n\nc", "a\rb\nc", "")).toBe("a\r\r\nc")
})
