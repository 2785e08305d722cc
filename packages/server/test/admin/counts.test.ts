/** Each count of the dashboard agrees with its list, and each problem leads to a list that has what it speaks of. */
import { Array, Effect, Latch, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, Sessions } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import { InspectItems } from "@weft/domain/internal"
import * as Workflows from "@weft/domain/internal/Workflows"
import { openProcess, remote } from "@weft/domain/test/FarStore"
import { sectionsOf, spaceSections } from "../../src/admin/contents.ts"
import { jobsIn } from "../../src/admin/jobs.ts"
import { survey } from "../../src/admin/manyCollections.ts"
import { collectionOf, statusOf } from "../../src/admin/status.ts"
import { administrator, ofKind, open } from "../../src/admin/Viewer.ts"
import { holdersOf, workOfSpace } from "../../src/admin/work.ts"
import { pageOf } from "../../src/admin/workflows.ts"
import { type ExecutionState, JobList, pageRows } from "../../src/protocol/operators/AdminResponses.ts"
import { type Any, inProcess, problems, runThenWait, simulate } from "./problemsWorld.ts"
import { type WorkState, workStates } from "./workStates.ts"

const status = Effect.flatMap(Catalog.list, (all) =>
  statusOf(administrator, all, [], Effect.succeed({ queues: new Set<string>(), isDecided: true }))
)

const sectionCounts = Effect.fnUntraced(function* (name: string, maxCounted?: number) {
  const { sections } = (yield* collectionOf(administrator, (yield* survey([name]))[0]!, maxCounted))!
  return Object.fromEntries(sections.map(({ count, hasMore, name }) => [name, hasMore ? `${count} or more` : count]))
})

/** Returns the count and the first page of each list. */
const listsOf = Effect.fnUntraced(function* ({ collection, view }: Pick<WorkState, "collection" | "view">) {
  const { queues, workflows } = yield* status
  const lists: Array<{ name: string; count: unknown; rows: number }> = []
  if (view === "workflows") {
    const [found] = Workflows.among(yield* Catalog.names)
    for (const [name, count] of Object.entries(workflows[0]!.counts))
      lists.push({
        name,
        count,
        rows: (yield* pageOf(found!, { state: name as ExecutionState }, undefined)).rows.length
      })
  } else if (view === "jobs") {
    const [{ counts, failing }, queue] = [
      queues[0]!,
      yield* Effect.flatMap(open(administrator, collection, "read"), ofKind("DJobs"))
    ]
    const all = { ...counts, failing, planned: counts.delayed - failing }
    for (const list of JobList.literals)
      lists.push({ name: list, count: all[list], rows: (yield* jobsIn(queue, { list }, () => "")).jobs.length })
  } else {
    const [counts, space] = [yield* sectionCounts(collection), yield* workOfSpace(collection)]
    const sections = space
      ? spaceSections(collection, space, holdersOf)
      : sectionsOf(yield* open(administrator, collection, "read"))
    for (const { name, rows } of sections)
      lists.push({ name, count: counts[name], rows: (yield* rows({})).rows.length })
  }
  return lists
})

/** Checks the law, and returns the counts that are not 0. */
const checkedCounts = (state: Pick<WorkState, "collection" | "view">) =>
  Effect.map(inProcess(listsOf(state)), (lists) => {
    expect(lists.map(({ name, rows }) => [name, rows])).toEqual(
      lists.map(({ count, name }) => [name, Math.min(Number(count), pageRows)])
    )
    return Object.fromEntries(lists.flatMap(({ count, name }) => (count === 0 ? [] : [[name, count]])))
  })

const inLivingProcess = (work: Any) => Effect.forkScoped(inProcess(Effect.scoped(Effect.andThen(work, Effect.never))))

it.each(workStates)("$name", (state) =>
  simulate(
    Effect.gen(function* () {
      yield* inLivingProcess(state.plant)
      for (const pause of ["5 seconds", "10 minutes"] as const)
        expect(yield* Effect.delay(checkedCounts(state), pause)).toEqual(state.counts)
      expect((yield* problems).flatMap(({ list }) => list ?? [])).toEqual(state.leadsTo)
    })
  )
)

describe("a queue", () => {
  const queue = DQueue.make("queue", { value: Schema.Int })
  const counts = checkedCounts({ collection: "queue", view: "data" })

  it("lists its prefetched items as leased, also once their leases have lapsed, until they are recovered", () =>
    simulate(
      Effect.gen(function* () {
        yield* inProcess(queue.offerAll(Array.range(1, 140)))
        const isConnected = yield* Latch.make(true)
        const { run } = yield* openProcess(remote(yield* Backend, { there: Effect.delay(isConnected.await, 5) }))
        const worker = queue.worker((n) => (n <= 100 ? Effect.void : Effect.andThen(isConnected.close, Effect.never)), {
          grace: 0
        })
        yield* Effect.forkScoped(run(worker))
        yield* Effect.addFinalizer(() => isConnected.open)
        const held = yield* Effect.delay(counts, "5 seconds")
        expect(held["leased"]).toBeGreaterThan(1)
        expect((yield* inProcess(InspectItems.ofQueue("queue"))).inFlight.filter(({ failure }) => failure)).toEqual([])
        expect(yield* Effect.delay(counts, "1 minute")).toEqual(held)
        yield* inProcess(Effect.andThen(queue.size, Effect.sleep("1 minute")))
        expect(yield* counts).not.toHaveProperty("leased")
      }).pipe(Effect.provideService(Sessions.Lease, "10 seconds"))
    ))

  it.each<readonly [string, Any, object]>([
    ["by its size", queue.offerAll([1, 2], { delay: "1 day" }), { waiting: 30, delayed: 2 }],
    [
      "as a bound, if many are delayed",
      queue.offerAll(Array.range(1, 11), { delay: "1 day" }),
      { waiting: "10 or more", delayed: "10 or more" }
    ],
    ["as a bound, if some may expire", queue.offer(1, { timeToLive: "1 day" }), { waiting: "10 or more" }]
  ])("counts a long list %s", (_, first, expected) =>
    simulate(
      Effect.gen(function* () {
        yield* runThenWait(Effect.andThen(first, queue.offerAll(Array.range(1, 30))), 0)
        expect(yield* inProcess(sectionCounts("queue", 10))).toMatchObject(expected)
      })
    )
  )

  it("stops counting large items early", () =>
    simulate(
      Effect.gen(function* () {
        const large = DQueue.make("large", { value: Schema.String })
        yield* inProcess(large.offerAll(Array.replicate("x".repeat(5_000), 70), { delay: "1 day" }))
        expect(yield* inProcess(sectionCounts("large", 100))).toMatchObject({ delayed: "64 or more" })
      })
    ))
})

it("failures that only the reports still have lead to no list", () =>
  simulate(
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value: Schema.Int })
      const fail = Effect.all([
        jobs.add(1, { id: "a" }),
        Effect.flip(jobs.process(() => Effect.fail("no"))),
        jobs.remove("a")
      ])
      yield* runThenWait(Effect.replicateEffect(fail, 3))
      const found = yield* problems
      expect(found).toMatchObject([
        { level: "warning", detail: expect.stringContaining("No unfinished job is known to fail") }
      ])
      expect(found[0]!.list).toBeUndefined()
    })
  ))
