/** Spans and metrics of transactions. */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Tracer from "effect/Tracer"
import { format } from "../../../src/core/keys/KeyDecode.ts"
import { describe, expect, it } from "vitest"
import * as Tx from "../../../src/stm/Tx.ts"
import { setups, raw } from "../support.ts"

/** A tracer that keeps the native spans it makes. */
const collecting = () => {
  const spans: Array<Tracer.NativeSpan> = []
  const tracer = Tracer.make({
    span: (options) => {
      const span = new Tracer.NativeSpan(options)
      spans.push(span)
      return span
    }
  })
  return { spans, tracer }
}

for (const setup of setups) {
  describe(`spans and metrics, ${setup.name}`, () => {
    it("a labelled transaction is a span with the number of its attempts", async () => {
      const { spans: all, tracer } = collecting()
      const increment = Tx.fn("increment")(function* () {
        const n = yield* raw.get("n")
        yield* Effect.yieldNow
        yield* raw.set("n", n + 1)
      })
      await Effect.runPromise(
        Effect.all([increment(), increment(), Tx.transact(raw.get("n"))], { concurrency: "unbounded" }).pipe(
          Effect.provideService(Tracer.Tracer, tracer),
          Effect.provide(setup.layer())
        )
      )
      const spans = all.filter(({ kind }) => kind !== "client")
      expect(spans.map((span) => span.name)).toEqual(["increment", "increment"])
      expect(spans.map((span) => span.attributes.get("weft.attempts")).sort()).toEqual([1, 2])
      expect(spans[0]!.attributes.get("weft.store")).toBe("@weft/Store/default")
      expect(spans.every((span) => span.status._tag === "Ended")).toBe(true)
    })

    it("attempts, commits and conflicts by key reach the metrics", async () => {
      const snapshot = await Effect.runPromise(
        Effect.gen(function* () {
          const increment = Tx.transact(
            Effect.gen(function* () {
              const n = yield* raw.get("contended")
              yield* Effect.yieldNow
              yield* raw.set("contended", n + 1)
            })
          )
          yield* Effect.all([increment, increment], { concurrency: "unbounded" })
          return yield* Metric.snapshot
        }).pipe(Effect.provide(setup.layer()), Effect.provideService(Metric.MetricRegistry, new Map()))
      )
      const conflict = snapshot.find(
        ({ attributes, id }) => id === "weft_key_conflicts_total" && attributes?.["key"] === format("contended")
      )
      expect(conflict?.state).toMatchObject({ count: 1 })
      const attempts = snapshot.find(({ id }) => id === "weft_attempts_total")
      expect(attempts).toBeDefined()
    })

    it("the counters are exact after the store has closed, and are also updated before that", async () => {
      const reads = 300
      const countOf = (id: string) =>
        Effect.map(
          Metric.snapshot,
          (all) => all.find((each) => each.id === id)?.state as Metric.CounterState<number> | undefined
        )
      const work = Effect.gen(function* () {
        yield* raw.set("n", 1)
        for (let i = 0; i < reads; i++) yield* raw.get("n")
        expect((yield* countOf("weft_read_only_total"))?.count).toBeGreaterThan(0)
      })
      const counts = await Effect.runPromise(
        Effect.andThen(
          Effect.provide(work, setup.layer()),
          Effect.forEach(["weft_commits_total", "weft_read_only_total", "weft_attempts_total"], countOf)
        ).pipe(Effect.provideService(Metric.MetricRegistry, new Map()))
      )
      expect(counts.map((state) => state?.count)).toEqual([1, reads, reads + 1])
    })
  })
}
