/** In these values, `x` and `y` are the fields that the writer does not know. */
import { Option, Result } from "effect"
import { expect, it } from "vitest"
import { merge } from "../../../src/data/schema/newer/merge.ts"

const withoutUnknown = (value: unknown): unknown => {
  if (Option.isOption(value)) return Option.map(value, withoutUnknown)
  if (value instanceof Map) return new Map([...value].map(([key, each]) => [key, withoutUnknown(each)]))
  if (Array.isArray(value)) return value.map(withoutUnknown)
  if (typeof value !== "object" || value === null) return value
  const known = Object.entries(value).filter(([name]) => name !== "x" && name !== "y")
  return Object.fromEntries(known.map(([name, each]) => [name, withoutUnknown(each)]))
}

/** Returns the merged value, or the path in a refusal. */
const merged = (stored: unknown, next: unknown, seen = withoutUnknown(stored), isInText = false) =>
  Result.getOrElse(merge(stored, seen, next, isInText), (path) => `refused at ${path.join(".")}`)

const [a, b, plain] = [{ n: 1, x: "a" }, { n: 2, x: "b" }, { n: 3 }]

it.each<[string, unknown, unknown, unknown]>([
  ["an edit", a, { n: 5 }, { n: 5, x: "a" }],
  ["a nested edit", { part: a, y: 1 }, { part: { n: 5 } }, { part: { n: 5, x: "a" }, y: 1 }],
  ["a removed field", { m: 1, ...a }, { n: 1 }, a],
  ["a removed object", { part: a, y: 1 }, {}, { y: 1 }],
  ["an object that becomes null", { part: a }, { part: null }, { part: null }],
  ["an object that becomes None", Option.some(a), Option.none(), Option.none()],
  ["an object that becomes a string", { part: a }, { part: "none" }, { part: "none" }],
  ["an edit in an Option", Option.some(a), Option.some({ n: 5 }), Option.some({ n: 5, x: "a" })],
  [
    "an edit beside a Map",
    { n: 1, map: new Map([[1, a]]) },
    { n: 2, map: new Map([[1, { n: 1 }]]) },
    { n: 2, map: new Map([[1, a]]) }
  ],
  ["an edit in a Map", new Map([[1, a]]), new Map([[1, { n: 5 }]]), "refused at 0.1.x"],
  ["added elements", [a], [{ n: 0 }, { n: 1 }, { n: 2 }], [{ n: 0 }, a, { n: 2 }]],
  ["a removed element", [a, b], [{ n: 2 }], [b]],
  ["reordered elements", [a, b, plain], [{ n: 3 }, { n: 2 }, { n: 1 }], [plain, b, a]],
  ["an edited element", [plain, a], [{ n: 3 }, { n: 5 }], "refused at 1.x"],
  ["an edit of another element", [a, plain], [{ n: 1 }, { n: 5 }], [a, { n: 5 }]],
  ["an edit that makes one element look like the next", [{ n: 0 }, a], [{ n: 1 }, { n: 2 }], "refused at 1.x"],
  ["one of two elements that look alike", [{ n: 1 }, a], [{ n: 1 }], "refused at 1.x"],
  ["one of two equal elements", [a, a], [{ n: 1 }], [a]],
  ["both of two elements that look alike", [{ n: 1 }, a], [{ n: 1 }, { n: 1 }, plain], [{ n: 1 }, a, plain]]
])("merges %s", (_, stored, next, expected) => expect(merged(stored, next)).toEqual(expected))

const line = (id: number, price: object) => ({ id, offer: { price } })

it.each<[string, unknown, unknown, unknown]>([
  ["a repeated element", [a], [{ n: 1 }, { n: 1 }], "refused at 1.x"],
  ["a repeated element without unknown fields", [a, plain], [{ n: 1 }, plain, plain], [a, plain, plain]],
  ["a swap", { p: a, q: b }, { p: { n: 2 }, q: { n: 1 } }, "refused at p.x"],
  ["a swap of equal fields", { p: a, q: { ...a, n: 2 } }, { p: { n: 2 }, q: { n: 1 } }, { p: { ...a, n: 2 }, q: a }],
  [
    "a swap of equal fields in another order",
    { p: { n: 1, x: 0, y: 0 }, q: { n: 2, y: 0, x: 0 } },
    { p: { n: 2 }, q: { n: 1 } },
    { p: { n: 2, x: 0, y: 0 }, q: { n: 1, x: 0, y: 0 } }
  ],
  [
    "a swap of objects whose parts look alike",
    { p: line(1, a), q: line(2, { ...b, n: 1 }) },
    { p: line(2, { n: 1 }), q: line(1, { n: 1 }) },
    "refused at p.offer.price.x"
  ],
  ["an object that would inherit a field", { p: a, q: plain }, { p: plain, q: plain }, "refused at p.x"],
  ["a child that replaces its parent", { ...a, child: b }, { n: 2 }, "refused at x"],
  ["a copy into another object", { to: { p: plain }, q: a }, { to: { p: { n: 1 } }, q: { n: 1 } }, "refused at to.p.x"],
  ["a move into a new element", { p: a, all: [] }, { all: [line(1, { n: 1 })] }, "refused at all.0.offer.price.x"],
  [
    "a new element with an equal part",
    [line(1, a)],
    [line(2, { n: 1 }), line(1, { n: 1 })],
    [line(2, { n: 1 }), line(1, a)]
  ],
  [
    "a new entry with an equal part",
    { p: line(1, a) },
    { p: line(1, { n: 1 }), q: line(2, { n: 1 }) },
    { p: line(1, a), q: line(2, { n: 1 }) }
  ],
  [
    "an edit beside objects that look alike",
    { p: a, q: { n: 1 }, m: 1 },
    { p: { n: 1 }, q: { n: 1 }, m: 2 },
    { p: a, q: { n: 1 }, m: 2 }
  ]
])("lets no move lose or swap a field: %s", (_, stored, next, expected) =>
  expect(merged(stored, next)).toEqual(expected)
)

it("takes no two objects for the same whose content it can't see", () => {
  const [first, second] = [{ id: new WeakSet() }, { id: new WeakSet() }]
  expect(merged({ p: { ...first, x: 1 } }, { p: first, q: second }, { p: first })).toEqual({
    p: { ...first, x: 1 },
    q: second
  })
})

it("takes the new bytes of a cipher, also inside a Map", () => {
  const valueWith = (secret: string) => ({ secret, secrets: new Map([[1, secret]]) })
  expect(merged({ ...valueWith("iv1"), x: 1 }, valueWith("iv3"), valueWith("iv2"))).toEqual({
    ...valueWith("iv3"),
    x: 1
  })
})

it("keeps text with unknown fields if the write leaves it alone, and refuses otherwise", () => {
  const [stored, seen] = [
    { n: 1, text: '{"m":1,"x":1}' },
    { n: 1, text: '{"m":1}' }
  ]
  expect(merged(stored, { ...seen, n: 2 }, seen, true)).toEqual({ ...stored, n: 2 })
  expect(merged(stored, { n: 1, text: '{"m":2}' }, seen, true)).toBe("refused at text")
  expect(merged(stored, { n: 1, moved: seen.text }, seen, true)).toBe("refused at moved")
})

it("looks at each element of a reversed array a constant number of times", () => {
  const readsPerElement = (length: number) => {
    let reads = 0
    const next = Array.from({ length }, (_, i) => ({
      get n() {
        reads++
        return length - 1 - i
      }
    }))
    const stored = Array.from({ length }, (_, n) => ({ n, x: n }))
    expect(merged(stored, next)).toEqual(stored.toReversed())
    return Math.round(reads / length)
  }
  expect(readsPerElement(500)).toBe(readsPerElement(50))
})
