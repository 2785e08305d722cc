/** What an import makes of large input and of a file that a person has edited, and the pages of an export. */
import { Array, Effect, Layer, Option, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Archive, DMap, Store } from "../../src/index.ts"

const Row = Schema.Struct({ text: Schema.String, n: Schema.Number, at: Schema.Date })
const map = DMap.make("map", { key: Schema.String, value: Row })
const row = { text: "Köln", n: 7, at: new Date("2025-01-31T00:00:00Z") }

const exported = Stream.mkString(Archive.export([map]))
const imported = (text: Stream.Stream<string>, dryRun = false) =>
  Stream.runCollect(Archive.import([map], text, { replace: true, dryRun }))

const test = (name: string, body: (text: string) => Generator<Effect.Effect<any, any, Store>, void, never>) =>
  it(name, () => {
    const backend = MemoryBackend.make({ limits: { keyBytes: 100, valueBytes: 1_000_000 } })
    const all = Effect.flatMap(Effect.andThen(map.set("a", row), exported), (text) => Effect.gen(() => body(text)))
    return Effect.runPromise(Effect.provide(all, Store.layer(Layer.succeed(Backend, backend))))
  })

test("line ends, a byte order mark and empty lines change nothing, wherever the text is split", function* (text) {
  for (const end of ["\r\n", "\r", "\n \n"]) {
    const progress = yield* imported(Stream.fromIterable(`\uFEFF${text.replaceAll("\n", end)}`))
    expect([yield* exported, progress.at(-1)!.line]).toEqual([text, end === "\n \n" ? 8 : 4])
  }
})

for (const [from, to, cause] of [
  ['"a"', `"${"a".repeat(100)}"`, "keyBytes"],
  ["Köln", "x".repeat(1_000_000), "valueBytes"],
  ['"n":7', '"n":9007199254740993', "would be stored as 9007199254740992"],
  ['"n":7', '"n":9.007199254740993e15', "would be stored as 9007199254740992"],
  ['"n":7', '"n":1e-999', "would be stored as 0"],
  ['"n":7', '"n":1e999', "would be stored as Infinity"],
  ["01-31", "02-30", "would be stored as 2025-03-02"],
  ["2025-01-31T00:00:00.000Z", "03.04.2025", "Write a date that exists"],
  ["00.000Z", "00", "Write a date that exists"]
] as const) {
  test(`a dry run refuses ${to.slice(0, 20)}`, function* (text) {
    const error = yield* Effect.flip(imported(Stream.succeed(text.replace(from, to)), true))
    expect(error).toMatchObject({ line: 3, message: expect.stringContaining(cause) })
  })
}

test("large numbers and other spellings of a date that mean one thing are stored", function* (text) {
  for (const n of ["12345678901234567000", "12345678901234567168", "1e+300", "0.30000000000000004"]) {
    const at = n.length > 10 ? "2025-01-31" : "2025-01-31T01:00+01:00"
    yield* imported(Stream.succeed(text.replace('"n":7', `"n":${n}`).replace("2025-01-31T00:00:00.000Z", at)))
    expect(yield* map.get("a")).toEqual(Option.some({ ...row, n: Number(n) }))
  }
})

test("a long number in a string is only text", function* () {
  const text = '\\"9007199254740993" \\'
  yield* map.set("a", { ...row, text })
  yield* imported(Stream.succeed(yield* exported))
  expect(yield* map.get("a")).toEqual(Option.some({ ...row, text }))
})

test("an endless line is refused", function* (text) {
  const endless = Stream.concat(
    Stream.succeed(text.split("Köln")[0]!),
    Stream.forever(Stream.succeed("x".repeat(100_000)))
  )
  expect(yield* Effect.flip(imported(endless, true))).toMatchObject({
    line: 3,
    message: expect.stringContaining("valueBytes")
  })
})

test("pages and steps are long for small values, and short for large ones", function* () {
  const keys = Array.makeBy(2_040, (i) => `k${1_000 + i}`)
  const large = "x".repeat(500_000)
  yield* map.setMany(keys.map((key, i) => [key, i < 2_000 ? row : { ...row, text: large }]))
  const pages = yield* Stream.runCollect(Stream.chunks(map.stream()))
  expect(pages.flat().map(([key]) => key)).toEqual(["a", ...keys])
  expect(pages.map(({ length }) => length)).toContain(1_024)
  expect(Math.max(...pages.map((page) => page.filter(([, { text }]) => text === large).length))).toBeLessThan(20)

  const lines = (yield* imported(Stream.succeed(yield* exported), true)).map(({ line }) => line)
  expect([lines[0], lines.at(-1)]).toEqual([500, 2_044])
  expect(lines.filter((line) => line > 2_000).length).toBeGreaterThan(5)
})

test("a value whose JSON is too long for a line is exported as bytes", function* () {
  const name = "n".repeat(2_000)
  const wide = DMap.make("wide", { key: Schema.Int, value: Schema.Array(Schema.Struct({ [name]: Schema.Int })) })
  yield* wide.set(
    1,
    Array.makeBy(9_000, (i) => ({ [name]: i }))
  )
  const text = yield* Stream.mkString(Archive.export([wide]))
  yield* Stream.runDrain(Archive.import([wide], Stream.succeed(text), { replace: true }))
  expect(Option.getOrThrow(yield* wide.get(1))).toHaveLength(9_000)
})

test("a line of an earlier export may repeat the names of its Schema any number of times", function* () {
  const name = "n".repeat(2_000)
  const wide = DMap.make("wide", { key: Schema.Int, value: Schema.Array(Schema.Struct({ [name]: Schema.Int })) })
  yield* wide.set(1, [])
  const value = JSON.stringify(Array.makeBy(10_000, (i) => ({ [name]: i })))
  const text = (yield* Stream.mkString(Archive.export([wide]))).replace('"value":[]}', `"value":${value}}`)
  const chunks = Array.makeBy(Math.ceil(text.length / 65_536), (i) => text.slice(i * 65_536, (i + 1) * 65_536))
  yield* Stream.runDrain(Archive.import([wide], Stream.fromIterable(chunks), { replace: true }))
  expect(Option.getOrThrow(yield* wide.get(1))).toHaveLength(10_000)
})
