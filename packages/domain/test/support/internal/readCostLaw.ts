/**
 * The law of a store whose data is outside the process: a read costs about what it returns. Run it with the store's
 * default settings. It is not in `BackendSuite`, which stores also run with tiny limits, and on other systems than Linux.
 */
import { strict as assert } from "node:assert"
import { existsSync, readFileSync } from "node:fs"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Store } from "../../../src/stm/store/Store.ts"

const counters = "/proc/self/io"

/** Why tests that count bytes are skipped. */
export const withoutByteCounts = (): string | undefined =>
  existsSync(counters) ? undefined : `counting bytes needs ${counters} of Linux`

const receivedBytes = (): number => Number(/^rchar: (\d+)/m.exec(readFileSync(counters, "utf8"))![1])

/** Runs an effect, and counts the bytes that this process reads from files and sockets meanwhile. */
export const countBytes = Effect.fnUntraced(function* <A, E, R>(effect: Effect.Effect<A, E, R>) {
  const before = receivedBytes()
  const result = yield* effect
  return { result, bytes: receivedBytes() - before }
})

/** What a read may cost beside twice its values: headers, and the inner pages of a tree. */
const overheadBytes = 50_000

const keyAt = (i: number): string => `order ${100_000 + i}`

const mapOf = (name: string, size: number, valueBytes: number, page: number) => ({
  map: DMap.make(name, { key: Schema.String, value: Schema.String }),
  keys: Array.from({ length: size }, (_, i) => keyAt(i)),
  name,
  valueBytes,
  page
})

/** The large values follow the short map. They are written last, and push the others out of a store's log. */
const maps = [mapOf("a", 10_000, 200, 10), mapOf("b", 4, 200, 10), mapOf("c", 100, 100_000, 2)]

/** The first, last and middle pages of a map and all of it, each with the keys that it must return. */
const readsOf = ({ keys, page }: (typeof maps)[number]) => {
  const half = keys.length / 2
  return [false, true].flatMap((reverse) => {
    const ordered = (some: ReadonlyArray<string>) => (reverse ? some.toReversed() : some)
    return [
      { range: { reverse, limit: page }, keys: ordered(keys).slice(0, page) },
      {
        range: { reverse, limit: page, ...(reverse ? { until: keyAt(half) } : { from: keyAt(half) }) },
        keys: ordered(keys).slice(half, half + page)
      },
      {
        range: { reverse, from: keyAt(half - 2), until: keyAt(half + 8) },
        keys: ordered(keys.slice(half - 2, half + 8))
      },
      { range: { reverse }, keys: ordered(keys) }
    ]
  })
}

/** Each build of `layer` opens the same store, which is empty at first. */
export const readsCostWhatTheyReturn = Effect.fnUntraced(function* <E>(layer: Layer.Layer<Backend, E>) {
  const inNewProcess = Effect.provide(Layer.fresh(Store.layer(layer)))
  for (const { keys, map, valueBytes } of maps)
    yield* inNewProcess(map.setMany(keys.map((key) => [key, "x".repeat(valueBytes)] as const)))
  for (const each of maps) {
    const { map, name, valueBytes } = each
    for (const { keys, range } of readsOf(each)) {
      // The first operation on a map also reads its Schema.
      const { bytes, result } = yield* inNewProcess(Effect.andThen(map.has(""), countBytes(map.entries(range))))
      assert.deepEqual(
        result.map(([key]) => key),
        keys
      )
      const returned = keys.length * valueBytes
      const cost = `${JSON.stringify(range)} of "${name}" returned ${returned} bytes, and cost ${bytes}`
      assert.ok(bytes <= 2 * returned + overheadBytes, cost)
      // If the data were in memory, or the count missed it, the law would hold for any store.
      if (keys.length === maps[0]!.keys.length) assert.ok(bytes >= returned / 2, cost)
    }
  }
})
