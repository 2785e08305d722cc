/** Tests that delayed jobs start by priority once they are due, even behind a large backlog of other due jobs. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs } from "../../../src/index.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { isFullScale } from "../../../testing/scale.ts"

const jobs = DJobs.make("jobs", { value: Schema.String })
const backlog = isFullScale ? 100_000 : 1_000

const many = (count: number, options: DJobs.AddOptions) =>
  Array.from({ length: count }, () => ({ value: "", ...options }))

/** Adds jobs that become due in this order. Returns the values of the first five that start when all are due. */
const firstOf = (by: "worker" | "process", all: ReadonlyArray<DJobs.NewJob<string>>) =>
  new Sim({ seed: 1 }).run(
    Effect.gen(function* () {
      const { run } = yield* FarStore.openProcess(FarStore.delayed(MemoryBackend.make(), { there: Effect.sleep(1) }))
      for (let i = 0; i < all.length; i += 10_000)
        yield* run(jobs.addMany(all.slice(i, i + 10_000).map((job, n) => ({ ...job, delay: 1_000 + i + n }))))
      yield* Effect.sleep("1 hour")
      const started: Array<string> = []
      const isEnough = Deferred.makeUnsafe<void>()
      const handler = (value: string) => (started.push(value) < 5 ? Effect.void : Deferred.succeed(isEnough, undefined))
      const taker = by === "worker" ? jobs.worker(handler, { grace: 0 }) : Effect.forever(jobs.process(handler))
      yield* Effect.raceFirst(run(taker), Deferred.await(isEnough))
      return started.slice(0, 5)
    }).pipe(Effect.scoped)
  )

it.each(["worker", "process"] as const)(
  "`%s` starts urgent jobs first, wherever they are among the due jobs",
  async (by) => {
    const urgent = [-1, -2].map((priority) => ({ value: `${priority}`, priority }))
    const half = many(backlog / 2, {})
    expect(await firstOf(by, [...half, ...urgent, ...half, { value: "last", priority: -1 }])).toEqual([
      "-2",
      "-1",
      "last",
      "",
      ""
    ])
  }
)

it("due jobs overtake a backlog with a higher priority number, also with the default priority", async () => {
  const half = many(backlog / 2, { priority: 10 })
  const all = [...half, { value: "3", priority: 3 }, ...half, { value: "0" }, { value: "20", priority: 20 }]
  expect(await firstOf("process", all)).toEqual(["0", "3", "", "", ""])
})

it("an urgent job does not overtake the earlier jobs of its group", async () => {
  const all = [...many(600, { group: "g" }), { value: "urgent", group: "g", priority: -1 }]
  expect(await firstOf("process", [...many(300, { priority: 1 }), ...all])).not.toContain("urgent")
})
