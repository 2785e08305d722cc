/** Measures a store as `/metrics` does, from 1 ms away, and counts what that costs. Use it in simulated time. */
import { Effect, Metric } from "effect"
import { Backend } from "@weft/domain/Backend"
import { format } from "@weft/domain/core/keys/KeyDecode"
import { withoutLabelLimits } from "@weft/domain/internal"
import * as FarStore from "@weft/domain/test/FarStore"
import { jobGauges } from "../../src/admin/jobGauges.ts"
import { problemGauges } from "../../src/admin/problemGauges.ts"

/** `cells` has the keys of the cells that the store has returned, as text. */
export const scrape = Effect.fnUntraced(
  function* (server: Backend["Service"], route?: FarStore.Route) {
    const far = FarStore.uncached(server, route)
    const cells: Array<string> = []
    let calls = 0
    const read: typeof far.read = (request) =>
      Effect.map(far.read(request), (reply) => {
        calls++
        const present = request.keys.filter((_, i) => reply.cells[i] !== undefined)
        cells.push(...[...present, ...reply.ranges.flat().map(({ key }) => key)].map((key) => format(key)))
        return reply
      })
    const gauges = Effect.all([jobGauges(), problemGauges(Effect.succeed([]))])
    yield* Effect.all(yield* Effect.provideService(gauges, Backend, { ...far, read }), { concurrency: 2 })
    const series = (yield* Metric.snapshot).flatMap(({ attributes, id, state }) =>
      "value" in state ? [{ id, attributes, value: state.value }] : []
    )
    const named = (name: string) => series.filter(({ id }) => id === name)
    const isMeasured = ["weft_jobs_measured", "weft_problems_measured"].every((name) => named(name)[0]?.value === 1)
    return { calls, cells, isMeasured, named }
  },
  Effect.scoped,
  Effect.provideServiceEffect(
    Metric.MetricRegistry,
    Effect.sync(() => withoutLabelLimits(new Map()))
  )
)
