/** One fiber writes a map while 1,000 live queries wait for other keys, against the same without them. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as FileBackend from "@weft/backends/FileBackend"
import * as DMap from "@weft/domain/DMap"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { effectRate, type Subject, type Workload } from "../lib.ts"
import { five, must } from "../support/peers.ts"
import { Five } from "./ours.ts"

const queries = 1_000
const map = DMap.make("map", { key: Schema.Int, value: Five })

/** What query `i` reads. The writer's keys lie between those of the queries. */
const kinds = {
  "live queries on other keys": (i: number) => Tx.live(map.get(10 * i)),
  "live queries on other ranges": (i: number) => Tx.live(map.values({ from: 10 * i, until: 10 * i + 5 })),
  "followers of other ranges": (i: number) => map.follow({ from: 10 * i, until: 10 * i + 5 })
}

type Open = (i: number) => Stream.Stream<unknown, unknown, Store>
type Where = "in memory" | "on a file"

const writer = (where: Where, open: Open, count: number): Subject => ({
  name: `DMap.set beside ${count} live queries`,
  run: (seconds) => {
    let written = 0
    const write = Effect.suspend(() => map.set(10 * ((written++ * 617) % queries) + 7, { ...five, id: written }))
    const program = Effect.gen(function* () {
      const { waiters } = (yield* Store).engine
      yield* write
      let results = 0
      for (let i = 0; i < queries; i++) {
        // The peer runs them once, so that both have compiled the same code.
        const stream = Stream.take(open(i), i < count ? Number.POSITIVE_INFINITY : 1)
        yield* Effect.forkChild(Stream.runForEach(stream, () => Effect.sync(() => results++)))
      }
      yield* Effect.repeat(Effect.sleep(50), { until: () => results === queries })
      const value = yield* effectRate(write, seconds, where === "in memory" ? 500 : 20)
      yield* map.set(0, five)
      const expected = queries + Math.min(count, 1)
      yield* Effect.repeat(Effect.sleep(50), { until: () => results >= expected })
      must(results === expected, "only the write of its key gives a query a result")
      return { value, details: { wakeUps: waiters.wakeUps } }
    })
    const folder = mkdtempSync(join(tmpdir(), "weft-bench-"))
    const file = FileBackend.layer({ path: join(folder, "store") })
    const store = where === "in memory" ? Store.layerMemory : Store.layer(file)
    return Effect.runPromise(Effect.provide(program, store)).finally(() => rmSync(folder, { recursive: true }))
  }
})

export const workloads: ReadonlyArray<Workload> = (["in memory", "on a file"] as const).flatMap((where) =>
  Object.entries(kinds).map(([what, open]) => ({
    name: `a writer ${where}, 1,000 ${what} against none`,
    unit: "perSecond" as const,
    ours: writer(where, open, queries),
    peer: writer(where, open, 0),
    floor: 0.5,
    bounds: [{ of: "wakeUps", max: 1 }]
  }))
)
