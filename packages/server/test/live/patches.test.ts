/**
 * Patches between two results of a live query: a patch turns the old result into the new result, and is about as large
 * as the change.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as Prng from "@weft/domain/testing/Prng"
import { applyPatch } from "../../src/protocol/live/liveFrames.ts"
import { encoderOf } from "../../src/serve/live/encodeResult.ts"
import { ResultText } from "../../src/serve/live/ResultText.ts"

/** Checks the patch, and returns its length. */
const lengthOfPatch = (before: unknown, after: unknown): number => {
  const earlier = new ResultText("v", before)
  const patch = new ResultText("v", after).patchFrom(earlier)
  expect(applyPatch(earlier.text, patch)).toBe(`v${JSON.stringify(after)}`)
  return JSON.stringify(patch).length
}

const seed = Prng.chooseSeed()

it(`a patch turns any JSON value into any other (WEFT_SEED=${seed})`, () => {
  const random = Prng.make(seed)
  const leaves = [null, true, 0, 1, -1.5, "", ",", "]", '"', "😀", "\ud83d", "a longer string", "x".repeat(600), [], {}]
  const any = (depth: number): unknown => {
    if (depth === 0 || random.chance(0.3)) return leaves[random.below(leaves.length)]
    const items = Array.from({ length: random.below(7) }, () => any(depth - 1))
    return random.chance(0.6) ? items : Object.fromEntries(items.map((item) => [`field ${random.below(9)}`, item]))
  }
  const changed = (json: unknown): unknown => {
    if (random.chance(0.1)) return any(2)
    if (Array.isArray(json)) {
      const items = json
        .map(changed)
        .toSpliced(random.below(json.length + 1), random.below(2), ...(random.chance(0.3) ? [any(1)] : []))
      return random.chance(0.1) ? items.toReversed() : items
    }
    return typeof json === "object" && json !== null
      ? Object.fromEntries(Object.entries(json).map(([name, value]) => [name, changed(value)]))
      : json
  }
  for (let i = 0; i < 2000; i++) {
    const before = any(3)
    lengthOfPatch(before, changed(before))
  }
})

const row = (n: number) => ({ n, text: "x".repeat(60) })
const rows = Array.from({ length: 200 }, (_, n) => row(n))
const seats = Array.from({ length: 2000 }, (_, n): string => ((n * n) % 7 < 3 ? "free" : "sold"))

it.each<[string, unknown, unknown]>([
  ["a window that slides up", rows, [row(-1), ...rows.slice(0, -1)]],
  ["a window that slides down", rows, [...rows.slice(1), row(200)]],
  ["an entry that moves", rows, [rows[150], ...rows.toSpliced(150, 1)]],
  ["two entries that leave", rows, rows.toSpliced(150, 1).toSpliced(20, 1)],
  ["a list in a struct", { entries: rows, next: "a" }, { entries: rows.with(7, row(-1)), next: "b" }],
  ["a list in a list", [[1, rows]], [[1, rows.toSpliced(100, 0, row(-1))]]],
  ["two of many equal values", seats, seats.with(10, "mine").with(1900, "mine")],
  ["a new one among equal values", seats, seats.toSpliced(1000, 0, "mine")]
])("the patch for %s is smaller than two entries", (_, before, after) => {
  expect(lengthOfPatch(before, after)).toBeLessThan(150)
})

it(`a list encodes to the same text with and without its cached items (WEFT_SEED=${seed})`, () => {
  const random = Prng.make(seed)
  const Item = Schema.Struct({ n: Schema.Number, text: Schema.String, tags: Schema.Array(Schema.Int) })
  const encode = encoderOf("result", "v", Schema.Array(Item))
  const tags = [0]
  const frozen = (n: number, text = "") => Object.freeze({ n, text, tags: Object.freeze([]), secret: n })
  const open = { n: 0, text: "", tags: [] }
  const changing = [
    open,
    Object.freeze({ ...frozen(0), tags }),
    Object.freeze(Object.defineProperty({ ...frozen(0) }, "n", { get: () => open.n }))
  ]
  const items = [...changing, frozen(-0), frozen(1, "x".repeat(2000)), ...rows.slice(0, 30).map(({ n }) => frozen(n))]
  let earlier: ResultText | undefined
  for (let i = 0; i < 500; i++) {
    open.n = tags[0] = i
    const list = Array.from({ length: random.below(20) }, () => items[random.below(items.length)])
    const text = Effect.runSync(encode(list, earlier))
    expect(applyPatch(earlier?.text ?? "", text.patchFrom(earlier))).toBe(Effect.runSync(encode(list)).text)
    expect(text.text).not.toContain("secret")
    earlier = text
  }
})

it("only the new items of a list are encoded, and the defect for an invalid item has its index", () => {
  let checks = 0
  const n = Schema.Number.check(
    Schema.makeFilter((value) => {
      checks++
      return value >= 0
    })
  )
  const encode = encoderOf("result", "v", Schema.Array(Schema.Struct({ n, text: Schema.String })))
  const list = rows.map((each) => Object.freeze({ ...each }))
  const earlier = Effect.runSync(encode(list))
  const perItem = checks / list.length
  checks = 0
  Effect.runSync(encode([row(200), ...list.slice(0, -1)], earlier))
  expect(checks).toBe(perItem)
  expect(() => Effect.runSync(encode([...list, row(-1)], earlier))).toThrow("[200]")
})
