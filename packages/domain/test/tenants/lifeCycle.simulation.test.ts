/**
 * Creates, uses and removes tenants in three processes, with kills, pauses and outages of the directory (the store that
 * lists the tenants). The processes are from `Fleet.ts`. No write may follow a removal, and all jobs of the other
 * tenants must run.
 */
import { Effect, Fiber, Layer, Schedule, Schema, Stream } from "effect"
import { afterAll, expect, it } from "vitest"
import { DJobs, DSet, Sessions, Tx } from "../../src/index.ts"
import { Directory } from "../../src/tenants/Directory.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { isFullScale } from "../../testing/scale.ts"
import { Situations } from "../support/Situations.ts"
import { directory, type Fleet, type Process, Shared, simulate } from "./Fleet.ts"

const jobs = DJobs.make("jobs", { value: Schema.Struct({ id: Schema.Int, millis: Schema.Int }) })
const pending = DSet.make("pending", { value: Schema.Int })

const worker = jobs.worker(({ id, millis }) => Effect.delay(pending.remove(id), millis), { grace: 0 })
const withWorker = () => Layer.effectDiscard(Effect.forkScoped(worker))

const situations = new Situations([
  "a process dies with open tenants",
  "a process pauses beyond its lease with open tenants",
  "a tenant is used while the directory is down",
  "a tenant is removed while it is open",
  "a tenant is removed while a process is paused"
])
afterAll(() => situations.assertAllReached())

const leaseMillis = 120_000

/** The keys of a store, and the version of each. */
const cellsOf = (fleet: Fleet, name: string) =>
  Effect.map(fleet.server(name).read({ keys: [], ranges: [{ start: "", end: "\xff" }] }), ({ ranges }) =>
    ranges.flat().map(({ cell, key }) => [key, cell.version])
  )

class World {
  private readonly fleet: Fleet
  private readonly prng: Prng
  private readonly maxWoken: number
  /** The first only opens tenants with due jobs, the second also serves requests, and the third has no workers. */
  readonly processes: Array<Process> = []
  readonly alive = new Set<string>()
  /** The cells of each removed tenant, when `remove` returned. */
  readonly removed = new Map<string, unknown>()
  readonly background: Array<Fiber.Fiber<unknown, unknown>> = []
  private readonly paused = new Set<Process>()
  private count = 0

  constructor(fleet: Fleet, seed: number) {
    this.fleet = fleet
    this.prng = new Prng(seed)
    this.maxWoken = this.prng.between(1, 2)
  }

  start(index: number) {
    const idleTimeToLive = this.prng.pick([0, 30_000, 300_000])
    const options =
      index === 2
        ? { layer: () => Layer.empty, maxWoken: 0 }
        : { layer: withWorker, maxWoken: this.maxWoken, maxBusy: this.maxWoken }
    return Effect.map(
      this.fleet.start({ ...options, idleTimeToLive }),
      (started) => void (this.processes[index] = started)
    )
  }

  private fork(work: Effect.Effect<unknown, unknown>) {
    return Effect.map(Effect.forkScoped(work), (fiber) => void this.background.push(fiber))
  }

  /** Retries a command in the second process, or in its replacement after a kill, until it succeeds. */
  private untilDone(command: (process: Process) => Effect.Effect<unknown, unknown, any>) {
    const once = Effect.suspend(() => this.processes[1]!.run(command(this.processes[1]!)))
    // A process that is killed may never let go of its caller.
    const attempt = Effect.flatMap(Effect.forkDetach(once), (fiber) => Effect.timeout(Fiber.join(fiber), "1 minute"))
    return Effect.retry(attempt, { schedule: Schedule.spaced("10 seconds"), times: 40 })
  }

  readonly create = () => {
    const name = `t${this.count++}`
    return this.fork(
      Effect.map(
        this.untilDone(({ Orgs }) => Orgs.create(name)),
        () => this.alive.add(name)
      )
    )
  }

  readonly use = () => {
    const [name, process] = [
      this.prng.pick([...this.alive, ...this.removed.keys()]),
      this.processes[this.prng.between(1, 2)]!
    ]
    const job = { id: this.count++, millis: this.prng.pick([0, 0, 20_000]) }
    const add = Tx.transact(
      Effect.andThen(pending.add(job.id), jobs.add(job, { delay: this.prng.pick([0, 40_000, 600_000]) }))
    )
    const note = () => situations.note("a tenant is used while the directory is down", this.fleet.down.has(directory))
    const visit = Effect.andThen(add, Effect.map(Effect.delay(add, this.prng.below(60_000)), note))
    return Effect.forkScoped(process.use(name, visit))
  }

  readonly remove = () => {
    if (this.alive.size < 2) return Effect.void
    const open = [...this.alive].filter((name) => this.processes.some(({ seen }) => seen.open.has(name)))
    const name = this.prng.pick(open.length > 0 ? open : [...this.alive])
    this.alive.delete(name)
    situations.note(
      "a tenant is removed while it is open",
      this.processes.some(({ seen }) => seen.open.has(name))
    )
    const note = Effect.map(cellsOf(this.fleet, name), (cells) => {
      this.removed.set(name, cells)
      situations.note("a tenant is removed while a process is paused", this.paused.size > 0)
    })
    return this.fork(
      Effect.andThen(
        this.untilDone(({ Orgs }) => Orgs.remove(name)),
        note
      )
    )
  }

  readonly kill = () => {
    const index = this.prng.below(3)
    const process = this.processes[index]!
    if (this.paused.has(process)) return Effect.void
    situations.note("a process dies with open tenants", process.seen.open.size > 0)
    return Effect.andThen(process.kill, this.start(index))
  }

  readonly pause = (index = this.prng.below(3)) => {
    const [process, millis] = [this.processes[index]!, this.prng.pick([5_000, 2 * leaseMillis, 3 * leaseMillis])]
    if (this.paused.has(process)) return Effect.void
    this.paused.add(process)
    situations.note(
      "a process pauses beyond its lease with open tenants",
      millis > leaseMillis && process.seen.open.size > 0
    )
    return this.fork(Effect.map(process.pause(millis), () => this.paused.delete(process)))
  }

  readonly outage = () => {
    this.fleet.down.add(directory)
    return this.fork(Effect.map(Effect.sleep(this.prng.pick([30_000, 2 * leaseMillis])), () => this.fleet.down.clear()))
  }

  readonly step = Effect.gen({ self: this }, function* () {
    const { create, kill, outage, pause, remove, use } = this
    const useAndOutage = () => Effect.andThen(use(), Effect.delay(Effect.suspend(outage), 100))
    const useAndPause = () =>
      Effect.andThen(
        use(),
        Effect.delay(
          Effect.suspend(() => pause(this.prng.between(1, 2))),
          100
        )
      )
    const pauseAndRemove = () => Effect.andThen(pause(this.prng.pick([0, 2])), remove)
    yield* this.prng.pick([
      create,
      use,
      use,
      use,
      use,
      use,
      use,
      remove,
      kill,
      kill,
      useAndPause,
      pauseAndRemove,
      useAndOutage
    ])()
    yield* Effect.sleep(this.prng.pick([1, 1_000, 30_000, 200_000]))
  })
}

const play = Effect.fnUntraced(function* (fleet: Fleet, seed: number) {
  const world = new World(fleet, seed)
  for (const index of [0, 1, 2]) yield* world.start(index)
  for (let i = 0; i < 5; i++) yield* world.create()
  yield* Effect.sleep("1 second")
  for (let i = 0; i < 30; i++) yield* world.step
  yield* Fiber.joinAll(world.background)

  // There are no more requests. After a lost lease, a tenant may be opened for its jobs only an hour later.
  yield* Effect.sleep("80 minutes")
  for (const name of world.alive) expect(yield* fleet.directly(name)(pending.values()), name).toEqual([])
  for (const [name, cells] of world.removed) expect(yield* cellsOf(fleet, name), name).toEqual(cells)
  const { run, Orgs } = world.processes[0]!
  expect(yield* run(Stream.runCollect(Orgs.names))).toEqual([...world.alive].toSorted())
  expect(world.processes.flatMap(({ seen }) => [...seen.open])).toEqual([])
})

const firstSeed = chooseSeed()
const seeds = Array.from({ length: isFullScale ? 40 : 1 }, (_, i) => firstSeed + i)

it.each(seeds)("no write follows a removal, and no work stays undone (WEFT_SEED=%i)", (seed) =>
  simulate((fleet) => Effect.provideService(play(fleet, seed), Sessions.Lease, leaseMillis), seed)
)

it("unused tenants in the directory cause no calls to any store", () => {
  const callsWith = (count: number) =>
    Effect.fnUntraced(
      function* (fleet: Fleet) {
        const { entries } = new Directory("Tenants", Shared)
        const { run } = yield* fleet.start()
        const entry = (i: number) => [`t${i}`, { state: "ready", token: "" }] as const
        for (let from = 0; from < count; from += 5_000)
          yield* run(entries.setMany(Array.from({ length: 5_000 }, (_, i) => entry(from + i))))
        const { create } = yield* fleet.start({ layer: withWorker })
        yield* Effect.andThen(create("new"), Effect.sleep("1 minute"))
        fleet.calls.length = 0
        yield* Effect.sleep("1 hour")
        expect(fleet.calls.filter((store) => store !== directory)).toEqual([])
        calls.push(fleet.calls.length)
      },
      Effect.provideService(Sessions.Lease, "10 minutes")
    )
  const calls: Array<number> = []
  return simulate(callsWith(0))
    .then(() => simulate(callsWith(isFullScale ? 100_000 : 5_000)))
    .then(() => expect(calls[1]).toBeLessThanOrEqual(calls[0]! + 2))
})
