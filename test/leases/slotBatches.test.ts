/** A local worker whose slots share transactions (`SlotBatches.ts`) must do what one does whose slots don't. */
import { Array, Clock, Effect, Fiber, Latch, Logger, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { Migrations, Sessions } from "@weft/domain"
import { CommitUnknown } from "@weft/domain/StoreError"
import { storeError, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import { Sim } from "@weft/domain/testing/Sim"
import { type Handler, items, type Kind, tuples } from "./kinds.ts"

const noReply = storeError(new CommitUnknown({ message: "Lost", client: "", sequence: 0 }))

interface Scenario {
  /** Gives the worker another clock than its store has, so that its slots share nothing. */
  readonly isAlone?: boolean
  readonly leaseMillis?: number
  readonly slots?: number
  readonly count?: number
  readonly padding?: number
  readonly unreadable?: string
  readonly handler?: Handler
  /** Happens at the first take after the eighth handler. An outage of a minute follows a loss. */
  readonly event?: "lostRequest" | "lostResponse" | "stop" | "migration" | "rival"
}

const play = (kind: Kind, scenario: Scenario) => {
  const { count = 24, event, handler, isAlone, leaseMillis = 600_000, padding = 0, slots = 4, unreadable } = scenario
  const [runs, log] = [Array.empty<string>(), new Set<string>()]
  const program = Effect.gen(function* () {
    const without = (refused?: string) => Schema.String.check(Schema.makeFilter((text) => text !== refused))
    const value = without()
    const own = kind.make({ value: without(unreadable), maxDeliveries: 2 })
    let work = kind.make({ value, maxDeliveries: 2 })
    const inFlightPrefix: string = (own.cells.keys ?? own.cells).inFlight
    const server = MemoryBackend.make({ limits: { requestBytes: 40_000 } })
    const near = yield* FarStore.openProcess(server)
    for (let i = 0; i < count; i++) yield* near.run(kind.put(work, String(i).padEnd(padding)))
    let [pending, isDown, calls] = [event, false, 0]
    const note: Handler = ({ number, value }) => Effect.sync(() => runs.push(`${value.trim()} #${number}`))
    const commit: any = Effect.fnUntraced(function* (requests: Parameters<typeof server.commit>[0]) {
      const takes = requests.some(({ writes }) =>
        writes.some((each) => each._tag === "Set" && each.key.startsWith(inFlightPrefix))
      )
      const now = takes && runs.length >= 8 ? pending : undefined
      if (now !== undefined) pending = undefined
      if (now === "stop") worker.interruptUnsafe()
      if (now === "rival") yield* near.run(kind.ways.process!(work, note))
      if (now === "migration") {
        work = kind.make({ value: Schema.Literal("migrated"), migratesFrom: value })
        yield* near.run(Effect.ignore(Migrations.migrate(work)))
      }
      if (now !== "lostRequest" && now !== "lostResponse") return yield* server.commit(requests)
      if (now === "lostResponse") yield* server.commit(requests)
      isDown = true
      return yield* noReply
    })
    const there = Effect.suspend(() => {
      calls++
      return isDown ? Effect.fail(unavailable("Down")) : Effect.sleep(1)
    })
    const far = yield* FarStore.openProcess(FarStore.uncached({ ...server, commit }, { there }), { reportInterval: 0 })
    const handle: Handler = (each) => Effect.andThen(note(each), handler?.(each) ?? Effect.void)
    const from = server.sync!.version
    const worker: Fiber.Fiber<unknown, unknown> = yield* Effect.forkChild(
      far.run(kind.worker(own, handle, { concurrency: slots })).pipe(
        Effect.provideService(Sessions.Lease, leaseMillis),
        Effect.updateService(Clock.Clock, (clock) => (isAlone === true ? Object.create(clock) : clock))
      )
    )
    yield* Effect.sleep("2 seconds")
    const costs = { calls, commits: server.sync!.version - from }
    if (isDown) yield* Effect.sleep("1 minute")
    expect(pending).toBeUndefined()
    isDown = false
    yield* Effect.sleep("30 seconds")
    const [hasEnded, handled] = [worker.pollUnsafe() !== undefined, runs.length]
    yield* Fiber.interrupt(worker)
    // Another worker gets what is left.
    yield* Effect.forkChild(near.run(kind.worker(work, note)))
    yield* Effect.sleep("1 second")
    const dead = yield* near.run(kind.deadLetters(work))
    const cells = yield* server.read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
    const inFlight = cells.ranges[0]!.filter(({ key }) => key.startsWith(inFlightPrefix)).length
    return { ...costs, handled, seen: { runs: slots === 1 ? runs : runs.toSorted(), dead, hasEnded, inFlight, log } }
  })
  const logger = Logger.make(({ message }) => {
    // Which call meets an outage first is a matter of timing.
    if (!String(message).startsWith("Calls to the store")) log.add(String(message).replaceAll(/[\d.]+/g, ""))
  })
  // The cast is right, because each step has got its store.
  const provided = Effect.provide(Effect.scoped(program), Logger.layer([logger]))
  return new Sim().run(provided as Effect.Effect<Effect.Success<typeof program>>)
}

const scenarios: Record<string, Scenario> = {
  "handlers of different lengths": { handler: ({ value }) => Effect.sleep((Number(value) * 7) % 11) },
  "failures, and `done`": { handler: ({ done, value }) => [Effect.void, Effect.fail("no"), done][Number(value) % 3]! },
  "an unreadable item": { unreadable: "13" },
  "items that are too large together": { padding: 15_000 },
  "a lost request": { event: "lostRequest", slots: 1 },
  "a lost response": { event: "lostResponse", slots: 1 },
  "a lost response for many slots": { event: "lostResponse" },
  "a stop during a commit": { event: "stop" },
  "a migration": { event: "migration", slots: 1 },
  "a conflict with another process": { event: "rival" }
}

describe.each(Object.entries({ items, tuples }))("%s", (_, kind) => {
  it.each(Object.entries(scenarios))("%s", async (_, scenario) => {
    const { seen } = await play(kind, scenario)
    const alone = await play(kind, { ...scenario, isAlone: true })
    expect(seen).toEqual(alone.seen)
    expect(seen.inFlight).toBe(0)
  })

  it("an item whose take is confirmed only after the end of the lease loses no delivery", async () => {
    const { seen } = await play(kind, { event: "lostResponse", slots: 1, leaseMillis: 10_000 })
    expect(seen.runs).toEqual(Array.makeBy(24, (i) => `${i} #1`))
  })

  it("after a conflict with another process, slots still share their commits", async () => {
    expect((await play(kind, { count: 48, event: "rival" })).commits).toBeLessThan(30)
  })

  it.each([
    [0, 10, 100],
    [384, 200, 1_200]
  ])(
    "a busy worker with a prefetch of %i does not starve a taker that is further from the store",
    (prefetch, before, count) => {
      const program = Effect.gen(function* () {
        const [server, work] = [MemoryBackend.make(), kind.make({ value: Schema.String })]
        const open = (millis: number) => FarStore.openProcess(FarStore.remote(server, { there: Effect.sleep(millis) }))
        const [near, far] = [yield* open(4), yield* open(15)]
        yield* near.run(Effect.replicateEffect(kind.put(work, ""), count, { concurrency: 100 }))
        const isBusy = Latch.makeUnsafe()
        let handled = 0
        const handler = () => (++handled === before ? isBusy.open : Effect.sleep(1))
        yield* Effect.forkChild(near.run(kind.worker(work, handler, { prefetch })))
        yield* isBusy.await
        yield* Effect.timeout(far.run(kind.ways.process!(work, () => Effect.void)), "1 second")
      })
      // The cast is right, because each step has got its store.
      return new Sim().run(Effect.scoped(program) as Effect.Effect<void>)
    }
  )

  it("the note of a prefetch does not stand in for an error that is too large to store", async () => {
    const program = Effect.gen(function* () {
      const server = MemoryBackend.make({ limits: { valueBytes: 1_200 } })
      const { run } = yield* FarStore.openProcess(FarStore.remote(server, { there: Effect.sleep(1) }))
      const options = { value: Schema.String, redeliverAfter: 5_000 }
      const [work, strict] = [kind.make(options), kind.make({ ...options, maxDeliveries: 2 })]
      const fail = Effect.fail("€".repeat(500))
      yield* run(Effect.forEach(Array.range(0, 99), (i) => kind.put(work, `${i}`)))
      const worker = kind.worker(work, ({ value }) => (value === "90" ? fail : Effect.void))
      yield* Effect.timeoutOption(run(worker), "1 second")
      yield* Effect.ignore(run(kind.ways.process!(strict, () => fail)))
      return yield* run(kind.deadLetters(strict))
    })
    // The cast is right, because each step has got its store.
    const quiet = Effect.provide(Effect.scoped(program), Logger.layer([])) as Effect.Effect<unknown>
    expect(await new Sim().run(quiet)).toEqual([undefined])
  })

  it("16 slots need one commit and a few reads for 16 items", async () => {
    const [few, many] = [await play(kind, { slots: 16, count: 96 }), await play(kind, { slots: 16, count: 192 })]
    expect([many.handled, many.commits - few.commits]).toEqual([192, 6])
    expect((await play(kind, { isAlone: true })).commits).toBeGreaterThan(2 * 24)
    expect(many.calls - few.calls).toBeLessThanOrEqual(6 * 6)
  })
})
