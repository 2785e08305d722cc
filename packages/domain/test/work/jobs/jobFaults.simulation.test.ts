/**
 * Workers, producers and an operator on simulated nodes, with every kind of fault. Each job must be done, and its
 * transaction must commit once. A failure prints its seed.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DJobs, DMap, Sessions, Store, Tx } from "../../../src/index.ts"
import { maxIdleLeases } from "../../../src/work/jobs/worker/IdlePolicy.ts"
import { badNetwork } from "../../../testing/FaultyBackend.ts"
import * as SimCluster from "../../../testing/SimCluster.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { delayed, openProcess } from "../../support/FarStore.ts"
import { makeEdgeFinder, type SessionEdge } from "../../support/sessionEdges.ts"

const runs = isFullScale ? 200 : 2
const jobsPerNode = 20
/** With this lease, workers park and wake up while the cluster still has its kills and partitions. */
const parkLeaseMillis = 1_000
const nodes = ["node1", "node2", "node3"]

const jobs = DJobs.make("jobs", { value: Schema.String, retry: Schedule.spaced(50) })
/** What became of each job. */
const ledger = DMap.make("ledger", { key: Schema.String, value: Schema.Array(Schema.String) })

const note = (id: string, what: string) =>
  Effect.flatMap(ledger.get(id), (notes) => ledger.set(id, [...Option.getOrElse(notes, () => []), what]))
const pause = (maxMillis: number) => Effect.flatMap(Random.nextIntBetween(0, maxMillis), Effect.sleep)
const retryForever = Effect.retry(Schedule.spaced(100))

/**
 * Adds jobs: small and large ones, some delayed. After some adds, it checks `counts`, `list` and `get`, or removes the
 * job.
 */
const produce = Effect.fnUntraced(function* (node: string, idles: boolean) {
  for (let i = 0; i < jobsPerNode; i++) {
    const id = `${node}.${i}`
    const add = Effect.gen(function* () {
      if (yield* ledger.has(id)) return
      yield* ledger.set(id, [])
      yield* jobs.add(id.padEnd(i % 5 === 0 ? 3_000 : 0), { id, priority: i % 3, delay: i % 7 === 0 ? 300 : 0 })
    })
    yield* retryForever(Tx.transact(add))
    yield* pause(20)
    const inspectAndRemove = Effect.gen(function* () {
      const { active, delayed, waiting } = yield* jobs.counts
      const listed = { active: yield* jobs.list("active"), waiting: yield* jobs.list("waiting") }
      // A due job counts as waiting, but is in the list of delayed jobs until a worker has moved it.
      const due = (yield* jobs.list("delayed")).length - delayed
      expect([active, waiting]).toEqual([listed.active.length, listed.waiting.length + due])
      for (const job of listed.active) expect(yield* jobs.get(job.id)).toEqual(Option.some(job))
      if (i % 8 === 0 && (yield* jobs.remove(id))) yield* note(id, "removed")
    })
    if (i % 4 === 0) yield* retryForever(Tx.transact(inspectAndRemove))
    if (idles && i % 3 === 0) yield* pause(2 * maxIdleLeases * parkLeaseMillis)
    else if (!idles && i % 3 === 0) yield* pause(3_000)
  }
})

const allDone = Effect.gen(function* () {
  const { active, dead, delayed, waiting } = yield* jobs.counts
  return (yield* ledger.size) === nodes.length * jobsPerNode && active + dead + delayed + waiting === 0
})

/** A kill just before or after the commit that opens or closes a session. */
interface EdgeKill {
  readonly edge: SessionEdge
  readonly isLost: boolean
}

const edgeKills = (["opening", "closing"] as const).flatMap((edge) => [true, false].map((isLost) => ({ edge, isLost })))

/** Runs a node that may die by one of the kills that are `left`. It then fails, and the cluster starts it again. */
const withEdgeKills = Effect.fnUntraced(function* <E>(node: Effect.Effect<unknown, E, Store>, left: Set<EdgeKill>) {
  const killed = Latch.makeUnsafe()
  const ifAlive = Effect.suspend(() => (killed.isOpen() ? Effect.never : Effect.void))
  const backend = delayed((yield* Store).engine.backend, { there: ifAlive, back: ifAlive })
  const edgeOf = makeEdgeFinder()
  const commit: typeof backend.commit = Effect.fnUntraced(function* (requests) {
    yield* ifAlive
    const edge = edgeOf(requests)
    const kill = [...left].find((it) => it.edge === edge)
    if (kill === undefined || (yield* Random.nextBoolean)) return yield* backend.commit(requests)
    left.delete(kill)
    if (!kill.isLost) yield* Effect.ignore(backend.commit(requests))
    return yield* Effect.andThen(killed.open, Effect.never)
  })
  const process = Effect.flatMap(openProcess({ ...backend, commit }), ({ run }) => run(node))
  const fiber = yield* Effect.forkDetach(Effect.scoped(process))
  // Nobody waits for the finalizers of a dead process.
  yield* Effect.ensuring(
    Effect.raceFirst(Fiber.join(fiber), killed.whenOpen(Effect.fail("killed"))),
    Effect.sync(() => fiber.interruptUnsafe())
  )
})

const scenario =
  (options: Partial<SimCluster.Options>, mayLoseLeases: boolean, idles = false) =>
  async () => {
    let running = new Set<string>()
    let succeeded = new Set<string>()
    let killsLeft = new Set(edgeKills)
    const neverHit = new Set(idles ? edgeKills : [])
    const twice: Array<string> = []
    const handler = Effect.fnUntraced(function* (value: string, run: DJobs.Run<unknown>) {
      const id = value.trim()
      if (running.has(id) || succeeded.has(id)) twice.push(id)
      running.add(id)
      yield* Effect.gen(function* () {
        yield* pause(200)
        const choice = yield* Random.nextIntBetween(0, 8)
        if (choice === 0) return yield* Effect.fail("no")
        if (choice === 1) yield* run.progress("half")
        if (id.endsWith("1")) yield* Tx.transact(Effect.andThen(note(id, "booked"), run.complete()))
        succeeded.add(id)
      }).pipe(Effect.ensuring(Effect.sync(() => running.delete(id))))
    })
    // Workers come and go, two in each process.
    const work = (concurrency: number) =>
      Effect.forever(Effect.raceFirst(jobs.worker(handler, { concurrency, grace: 100 }), pause(idles ? 60_000 : 5_000)))
    await SimCluster.search({
      ...options,
      runs,
      timeout: 600_000,
      node: (name) =>
        Effect.raceAllFirst([
          Effect.andThen(
            produce(name, idles),
            Effect.repeat(retryForever(Effect.delay(Tx.transact(allDone), 1_000)), { until: Boolean })
          ),
          work(1),
          work(3)
        ]).pipe(Effect.provideService(Sessions.Lease, idles ? parkLeaseMillis : undefined), (node) =>
          idles ? withEdgeKills(node, killsLeft) : node
        ),
      check: Effect.gen(function* () {
        for (const node of nodes) {
          for (let i = 0; i < jobsPerNode; i++) {
            const id = `${node}.${i}`
            const notes = Option.getOrThrow(yield* ledger.get(id))
            if (id.endsWith("1")) expect(notes, id).toEqual(["booked"])
            else if (!notes.includes("removed")) expect(succeeded, id).toContain(id)
          }
        }
        // No process can tell a paused worker from a dead one, so a handler may run again after a lost lease.
        if (!mayLoseLeases) expect(twice).toEqual([])
        for (const kill of edgeKills) if (!killsLeft.has(kill)) neverHit.delete(kill)
        killsLeft = new Set(edgeKills)
        running = new Set()
        succeeded = new Set()
      })
    })
    expect([...neverHit]).toEqual([])
  }

it(
  "with lost and late messages, no job stays active or runs twice",
  scenario({ kills: 0, cuts: 0, network: badNetwork }, false),
  600_000
)

it("with kills and partitions, every job is done, and its transaction commits once", scenario({}, true), 600_000)

it(
  "every job is done if workers park between jobs, and die as they open or close a session",
  scenario({ kills: 6 }, true, true),
  600_000
)
