/**
 * The encoding of rows in a store's commit log. It must never change, because existing files have to stay readable.
 * Replay with `WEFT_SEED=<seed> npx vitest run packages/backends/test/shared/logCodec.test.ts`.
 */
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Codec } from "@weft/domain/unstable"
import { Value } from "@weft/domain/core/values/Value"
import * as Prng from "@weft/domain/testing/Prng"
import { UnflushedCells } from "../../src/internal/file/UnflushedCells.ts"
import { type Batch, decodeBatch, LogWriter } from "../../src/internal/shared/logCodec.ts"

const seed = Prng.chooseSeed()
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/backends/test/shared/logCodec.test.ts`

const texts = new Codec(Schema.String)
const numbers = new Codec(Schema.Number)

/** Encodes a batch as one row. */
const rowOf = (writer: LogWriter, { commits, outcomes }: Batch): string => {
  const taken = commits.map(({ id, resolvedBelow, version }) => ({
    id,
    resolvedBelow,
    committed: true,
    tookNumber: true,
    version
  }))
  return hexOf(writer.encode([{ commits, outcomes: [...taken, ...outcomes] }]))
}

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")

/** Returns the batch with all values as bytes, as after reading them. */
const withByteValues = (batch: Batch): Batch => ({
  ...batch,
  commits: batch.commits.map((commit) => ({
    ...commit,
    changes: commit.changes.map(({ after, before, key }) => ({
      key,
      before: before && { ...before, value: new Value(before.value.bytes) },
      after: after && { ...after, value: new Value(after.value.bytes) }
    }))
  }))
})

it("the format of a row has not changed", () => {
  const text = (s: string) => ({ value: texts.encode(s, 0x0102, ""), version: 6 })
  const batch: Batch = {
    commits: [
      {
        _tag: "Commit",
        version: 7,
        id: { client: "S", sequence: 3 },
        atMillis: 1,
        resolvedBelow: 2,
        changes: [
          { key: "a\xff", before: text("old"), after: { ...text("new"), version: 7 } },
          { key: "b", before: text("é"), after: undefined }
        ]
      }
    ],
    outcomes: [{ id: { client: "T", sequence: 1 }, resolvedBelow: 1, committed: false, tookNumber: false, version: 7 }]
  }
  expect(rowOf(new LogWriter(), batch)).toBe(
    "0100000001401c0000000000003ff0000000000000015340080000000000004000000000000000" +
      "00000002" +
      "000261ff03" +
      "06060301026f6c64" +
      "060301026e6577" +
      "00016201" +
      "0605030102c3a9" +
      "0000000101543ff00000000000003ff000000000000000401c000000000000"
  )
})

it("a batch encodes to the same row whether its values are strings or bytes, and round-trips", () => {
  const random = Prng.make(seed)
  const writer = new LogWriter()
  const value = (): Value => {
    if (random.chance(0.3)) return numbers.encode(random.below(1000), 1, "")
    // Short and long ones, beyond the writer's initial buffer, with and without non-ASCII characters.
    const s = random
      .pick(["", "a", "\x7f", "é", "\x80", "\u{1f600}"])
      .repeat(random.pick([1, 47, 48, 49, 1000, 40_000]))
    return texts.encode(s, random.below(0x10000), "")
  }
  for (let run = 0; run < 200; run++) {
    const commits = Array.from({ length: random.below(5) }, (_, i) => ({
      _tag: "Commit" as const,
      version: run * 10 + i + 1,
      id: { client: "s".repeat(random.between(1, 60)), sequence: random.below(2 ** 40) },
      atMillis: random.below(2 ** 40),
      resolvedBelow: random.below(2 ** 40),
      changes: Array.from({ length: random.below(4) }, () => ({
        key: random.pick(["k", "\x00\xff", "long".repeat(200)]),
        before: random.chance(0.5) ? { value: value(), version: random.below(2 ** 43) } : undefined,
        after: random.chance(0.7) ? { value: value(), version: run * 10 + i + 1 } : undefined
      }))
    }))
    const batch: Batch = { commits, outcomes: [] }
    const row = rowOf(writer, batch)
    expect(rowOf(writer, withByteValues(batch)) === row, replay).toBe(true)
    expect(rowOf(writer, withByteValues(decodeBatch(Buffer.from(row, "hex")))) === row, replay).toBe(true)
  }
})

it("neither a cached value nor the writer keeps a large row in memory", () => {
  const value = (bytes: number) => new Value(new Uint8Array(bytes))
  const change = (key: string, size: number) => ({ key, before: undefined, after: { value: value(size), version: 1 } })
  const commit = { _tag: "Commit", version: 1, id: { client: "S", sequence: 1 }, atMillis: 0 } as const
  const batch = (...changes: ReadonlyArray<ReturnType<typeof change>>): Batch => ({
    commits: [{ ...commit, resolvedBelow: 0, changes }],
    outcomes: []
  })
  const writer = new LogWriter()
  const row = Buffer.from(rowOf(writer, batch(change("a", 10), change("b", 20_000_000))), "hex")
  const [small] = decodeBatch(row).commits[0]!.changes
  expect(small!.after!.value.bytes.buffer.byteLength).toBe(10)
  // The value of another process is copied only when this one reads it.
  const [view] = decodeBatch(row, "views").commits[0]!.changes
  expect(view!.after!.value.bytes.buffer).toBe(row.buffer)
  const unflushed = new UnflushedCells(10)
  unflushed.apply(view!, true)
  expect(unflushed.get("a")!.value.bytes.buffer.byteLength).toBe(10)
  expect(writer.encode([]).buffer.byteLength).toBeLessThan(1_000_000)
})
