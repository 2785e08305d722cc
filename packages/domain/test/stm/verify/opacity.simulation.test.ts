/** No attempt of a transaction ever sees two states of the store at once, even if it is discarded later. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { Situations } from "../../support/Situations.ts"
import * as Workloads from "../../../testing/Workloads.ts"
import { mover } from "./support/foreign.ts"
import { withoutHistory } from "./support/withoutHistory.ts"
import { validate, runOn } from "./support/runs.ts"
import { replay, scale, seedOf } from "./support/scale.ts"

const file = "opacity.simulation.test.ts"
const accounts = 4
const clients = 8

interface Course {
  readonly name: string
  readonly rates: Partial<Record<FaultyBackend.Fault, number>> | undefined
  readonly moving: boolean
  /** Whether the store can read the past. Default true. */
  readonly history?: false
  /** The kinds of responses that this case must reach. */
  readonly responses?: ReadonlyArray<ReadResponse>
  /** Discarded attempts are validated by the history, too, where nothing they ran on can fail later. */
  readonly attempts: Workloads.Attempts
}

const delays: Partial<Record<FaultyBackend.Fault, number>> = { delayRequest: 0.3, delayReply: 0.3, reorder: 0.1 }

const courses: ReadonlyArray<Course> = [
  { name: "in process", rates: undefined, moving: false, attempts: "ended" },
  { name: "in process, with foreign commits", rates: undefined, moving: true, attempts: "ended" },
  { name: "by batches with delays", rates: delays, moving: false, attempts: "ignored" },
  {
    name: "by batches with delays and foreign commits",
    rates: delays,
    responses: ["the old cells"],
    moving: true,
    attempts: "ignored"
  },
  {
    name: "by batches on a store without history",
    rates: delays,
    history: false,
    responses: ["new cells, and which keys have changed", "new cells, and unknown changes"],
    moving: false,
    attempts: "ignored"
  },
  {
    name: "by batches on a store without history, with foreign commits",
    rates: delays,
    history: false,
    responses: ["new cells, and which keys have changed", "new cells, and unknown changes"],
    moving: true,
    attempts: "ignored"
  },
  {
    name: "through a bad network, with foreign commits",
    rates: FaultyBackend.badNetwork,
    moving: true,
    attempts: "ignored"
  }
]

/** How a store answers a read at a version that is no longer its newest. */
type ReadResponse = "the old cells" | "new cells, and which keys have changed" | "new cells, and unknown changes"

const noting = (
  situations: Situations<ReadResponse>,
  store: Backend["Service"],
  newest: () => number
): Backend["Service"] => ({
  ...store,
  read: (request) =>
    Effect.map(store.read(request), (reply) => {
      situations.note("the old cells", reply.version < newest())
      situations.note("new cells, and which keys have changed", Array.isArray(reply.changed))
      situations.note("new cells, and unknown changes", reply.changed === "unknown")
      return reply
    })
})

describe("opacity: no attempt ever sees two states at once", () => {
  const programs = scale(1_500, 20_000)
  for (const course of courses) {
    it(course.name, async () => {
      const situations = new Situations(course.responses ?? [])
      let ran = 0
      let injected = 0
      for (let seed = seedOf(1); ran < programs; seed++) {
        const faults = FaultyBackend.make({ seed, rates: course.rates })
        const shared = MemoryBackend.make()
        const store = course.history === false ? withoutHistory(shared, seed) : shared
        const memory = Layer.succeed(
          Backend,
          noting(situations, store, () => shared.sync!.version)
        )
        const transactions = scale(25, 100)
        const result = await runOn(
          course.rates === undefined ? memory : faults.layer(memory),
          Workloads.opacity("bank", { accounts }),
          {
            seed,
            clients,
            transactions,
            attempts: course.attempts,
            beside: course.moving ? mover(shared, "bank", accounts, course.rates === undefined ? 0 : 150) : undefined,
            faults
          }
        )
        validate(result, replay(file, seed))
        if (course.moving) {
          const moved = result.history.filter((t) => t.process === "foreign" && t.status === "ok").length
          expect(moved, `the store moved; ${replay(file, seed)}`).toBeGreaterThan(0)
        }
        ran += clients * transactions
        injected += faults.total
      }
      if (course.rates !== undefined) expect(injected).toBeGreaterThan(programs / 20)
      situations.assertAllReached()
    })
  }
})
