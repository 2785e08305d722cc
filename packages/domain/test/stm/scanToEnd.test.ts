/** `scanToEnd` reads a range in pages, which may come from replicas at different versions. */
import { assert, it } from "@effect/vitest"
import { Array, Effect, Schema } from "effect"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { scanToEnd } from "../../src/stm/store/scan.ts"
import { openProcess } from "../support/FarStore.ts"

const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })
const span = { start: encodePart("numbers"), end: prefixEnd(encodePart("numbers")) }

it.effect("a scan gives up if a later page is older than its first one", () =>
  Effect.gen(function* () {
    const [current, lagging] = [MemoryBackend.make(), MemoryBackend.make()]
    const fill = numbers.setMany(Array.makeBy(1_500, (n) => [n, n] as const))
    yield* (yield* openProcess(lagging)).run(fill)
    yield* (yield* openProcess(current)).run(Effect.andThen(fill, numbers.remove(1_499)))
    assert.isDefined(yield* scanToEnd(current, span, Effect.succeed(0), Effect.succeed))

    let reads = 0
    const read: typeof current.read = (request) => (reads++ === 0 ? current : lagging).read(request)
    const scanned = yield* scanToEnd({ ...current, read }, span, Effect.succeed(0), Effect.succeed)
    assert.deepStrictEqual([reads, scanned?.version], [2, undefined])
  })
)

it.effect("a scan's nowMillis is taken before its last page, however long converting that page takes", () =>
  Effect.gen(function* () {
    const store = MemoryBackend.make()
    yield* (yield* openProcess(store)).run(numbers.setMany(Array.makeBy(1_500, (n) => [n, n] as const)))
    let millis = 0
    const now = Effect.sync(() => millis)
    const scanned = yield* scanToEnd(store, span, now, () => Effect.sync(() => [(millis += 1_000)]))
    assert.deepStrictEqual([scanned?.nowMillis, millis], [2_000, 3_000])
  })
)
