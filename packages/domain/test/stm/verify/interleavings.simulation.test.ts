/** Runs small transactions in every possible order of their steps. The result must equal that of a serial order. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Cells from "../../../testing/internal/Cells.ts"
import * as Interleavings from "../../support/internal/Interleavings.ts"
import * as Programs from "../../support/internal/Programs.ts"
import { Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { names, pairs, start, triples } from "./support/bodies.ts"
import { scale, seedOf } from "./support/scale.ts"
import { withoutHistory } from "./support/withoutHistory.ts"

type Service = Backend["Service"]

/** How the bodies reach the store. */
interface StoreSetup {
  readonly name: string
  /** The stores of the bodies, over one backend. */
  readonly stores: (shared: Service, gate: Interleavings.Gate, count: number) => ReadonlyArray<Layer.Layer<Store>>
}

const storeOn = (backend: Service) => Store.layer(Layer.succeed(Backend, backend))

/** No synchronous methods; every commit stops at the gate on its way there and back. */
const gated = (shared: Service, gate: Interleavings.Gate, name: string): Service => ({
  capabilities: shared.capabilities,
  read: (request) => shared.read(request),
  changes: (request) => shared.changes(request),
  outcome: (id) => shared.outcome(id),
  commit: (requests) =>
    gate.pass(`${name} request`).pipe(
      Effect.andThen(shared.commit(requests)),
      Effect.tap(() => gate.pass(`${name} reply`))
    )
})

const setups: ReadonlyArray<StoreSetup> = [
  {
    name: "in process",
    stores: (shared, _gate, count) => Array<Layer.Layer<Store>>(count).fill(storeOn(shared))
  },
  {
    name: "one engine on an asynchronous backend, with requests and replies interleaved too",
    stores: (shared, gate, count) => Array<Layer.Layer<Store>>(count).fill(storeOn(gated(shared, gate, "store")))
  },
  {
    name: "an engine each on one backend in memory",
    stores: (shared, _gate, count) => Array.from({ length: count }, () => storeOn({ ...shared }))
  },
  {
    name: "an engine each on one backend without history",
    stores: (shared, gate, count) => {
      const poor = withoutHistory(shared, 1)
      return Array.from({ length: count }, (_, i) => storeOn(gated(poor, gate, `store ${i}`)))
    }
  },
  {
    name: "an engine each on one asynchronous backend",
    stores: (shared, gate, count) => Array.from({ length: count }, (_, i) => storeOn(gated(shared, gate, `store ${i}`)))
  }
]

/** Longer than any timeout of the engine. A body that still waits then is blocked forever. */
const forEver = "1 minute"

/** Runs the bodies concurrently, each stopping before every step, and returns their outcome as text. */
const program =
  (setup: StoreSetup, bodies: ReadonlyArray<Programs.Body>) =>
  (gate: Interleavings.Gate): Effect.Effect<string> =>
    Effect.gen(function* () {
      const shared = MemoryBackend.make()
      const direct = storeOn(shared)
      const fill = Effect.gen(function* () {
        for (const [name, value] of start.cells) yield* Cells.set(name, value)
        for (const [name, values] of start.logs) for (const value of values) yield* Cells.append(name, value)
      })
      yield* Effect.provide(Tx.transact(fill), direct)
      const ends = bodies.map((): { end: Programs.BodyEnd; log: ReadonlyArray<string> } => ({
        end: "blocked",
        log: []
      }))
      const run = (body: Programs.Body, i: number) => {
        const sight: Programs.Observations = { log: [], sum: 0 }
        const attempt = Effect.suspend(() => {
          sight.log.length = 0
          sight.sum = 0
          return Programs.interpret(body, sight, gate.pass(`body ${i}`))
        })
        return Effect.gen(function* () {
          const exit = yield* Effect.exit(Tx.transact(attempt))
          if (
            Exit.isFailure(exit) &&
            !exit.cause.reasons.every((r) => Cause.isFailReason(r) && r.error._tag === "Aborted")
          ) {
            return yield* Effect.die(Cause.squash(exit.cause))
          }
          ends[i] = { end: Exit.isSuccess(exit) ? "ok" : "abort", log: sight.log.slice() }
        })
      }
      const stores = setup.stores(shared, gate, bodies.length)
      const together = Effect.scoped(
        Effect.gen(function* () {
          const memo = yield* Layer.makeMemoMap
          const scope = yield* Effect.scope
          const contexts = yield* Effect.forEach(stores, (store) => Layer.buildWithMemoMap(store, memo, scope))
          const running = bodies.map((body, i) => Effect.provideContext(run(body, i), contexts[i]!))
          yield* Effect.raceFirst(
            Effect.all(running, { concurrency: "unbounded", discard: true }),
            Effect.sleep(forEver)
          )
        })
      )
      yield* together
      const state = yield* Effect.provide(Programs.readState(names), direct)
      return Programs.outcomeText(ends, state)
    }).pipe(Effect.orDie)

const explore = async (setup: StoreSetup, bodies: ReadonlyArray<Programs.Body>, maxSchedules: number) => {
  const serialOutcomes = Programs.serialOutcomes(bodies, start)
  return Interleavings.explore(
    program(setup, bodies),
    (outcome, schedule) => {
      if (serialOutcomes.has(outcome)) return
      throw new Error(
        [
          `${setup.name}: ${JSON.stringify(bodies)}`,
          `came to   ${outcome}`,
          ...[...serialOutcomes].map((serial) => `serial    ${serial}`),
          `steps     ${schedule.steps.join(", ")}`,
          `choices   [${schedule.choices.join(",")}]`
        ].join("\n")
      )
    },
    maxSchedules
  )
}

/** A random sample, chosen by the seed. It is larger at full scale. */
const some = <A>(all: ReadonlyArray<A>, short: number, whole: number): ReadonlyArray<A> =>
  new Prng(seedOf(7)).shuffle(all).slice(0, scale(short, whole))

describe("every interleaving has the result of a serial order", () => {
  const count = async (
    setup: StoreSetup,
    programs: ReadonlyArray<ReadonlyArray<Programs.Body>>,
    maxSchedules: number
  ) => {
    let schedules = 0
    let complete = 0
    for (const bodies of programs) {
      const explored = await explore(setup, bodies, maxSchedules)
      schedules += explored.schedules
      if (explored.complete) complete++
    }
    if (isFullScale)
      process.stdout.write(
        `${setup.name}: ${programs.length} programs, ${complete} completely, ${schedules} schedules\n`
      )
    return { schedules, complete }
  }
  for (const setup of setups) {
    const chosen = some(pairs(), 10, 400)
    it(`pairs, ${setup.name}`, { timeout: scale(600_000, 1_800_000) }, async () => {
      const { complete } = await count(setup, chosen, scale(60, 500_000))
      if (isFullScale) expect(complete).toBe(chosen.length)
    })
  }
  const chosen = some(triples(), 3, 60)
  it(`triples, ${setups[0]!.name}`, { timeout: scale(600_000, 1_800_000) }, async () => {
    const { complete } = await count(setups[0]!, chosen, scale(150, 50_000))
    if (isFullScale) expect(complete).toBe(chosen.length)
  })
})

describe("every interleaving of these fixed pairs is serializable", () => {
  const chosen: ReadonlyArray<readonly [name: string, bodies: ReadonlyArray<Programs.Body>]> = [
    [
      "the reads of an abandoned orElse branch are still validated",
      [
        [
          { op: "orElse", left: [{ op: "await", key: "x3" }], right: [{ op: "write", key: "x2", plus: 1 }] },
          { op: "read", key: "x1" }
        ],
        [
          { op: "write", key: "x3", plus: 2 },
          { op: "write", key: "x1", plus: 2 }
        ]
      ]
    ],
    [
      "a range read and a read of one of its cells see the same state",
      [
        [
          { op: "range", key: "x" },
          { op: "read", key: "x2" }
        ],
        [
          { op: "write", key: "x1", plus: 3 },
          { op: "write", key: "x2", plus: 3 }
        ]
      ]
    ]
  ]
  for (const [name, bodies] of chosen) {
    it(name, { timeout: 300_000 }, async () => {
      // In some setups a branch has thousands of schedules, which take a minute.
      for (const setup of setups) {
        const { complete } = await explore(setup, bodies, scale(1_000, 20_000))
        if (isFullScale || setup === setups[0]) expect(complete).toBe(true)
      }
    })
  }
})

describe("the check can fail", () => {
  it("a lost update is not the result of a serial order", () => {
    const increment: Programs.Body = [
      { op: "read", key: "x1" },
      { op: "write", key: "x1", plus: 1 }
    ]
    const serialOutcomes = Programs.serialOutcomes([increment, increment], start)
    const torn = { ...start, cells: new Map([...start.cells, ["x1", 2]]) }
    const end = { end: "ok", log: ["x1=1"] } as const
    expect(serialOutcomes.has(Programs.outcomeText([end, end], torn))).toBe(false)
    expect(serialOutcomes.size).toBe(2)
  })
  it("no serial outcome has a body blocked on a condition that already holds", () => {
    const waiter: Programs.Body = [{ op: "await", key: "x1" }]
    expect([...Programs.serialOutcomes([waiter], start)]).toEqual(["ok(x1=1) => x1:1 x2:10 q:100"])
  })
})
