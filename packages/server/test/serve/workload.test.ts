/** How the stores of one server share its limits of bytes. */
import { Effect } from "effect"
import { expect, it } from "vitest"
import { InFlight, type Work, Workload } from "../../src/serve/limits/Workload.ts"

/** With what any call takes beside its payload, each call counts as 100,000 bytes. */
const work = { name: "call", lane: "wait", user: "ada", bytes: 100_000 - 2048, weight: 1 } as const

/** Starts calls that never end, until one is refused. Returns how many have started. */
const fill = (workload: Workload, given: Pick<Work, "connection" | "store">) => {
  const isStarted = () =>
    Effect.runFork(workload.call({ ...work, ...given }, () => Effect.never)).pollUnsafe() === undefined
  let started = 0
  while (isStarted()) started++
  return started
}

it.each(["maxQueueBytes", "maxUserQueueBytes"])("each store that hangs leaves half of %s to the next", (limit) => {
  const [workload, connection] = [new Workload({ [limit]: 1_600_000 }), new InFlight()]
  expect(["a", "b", "c"].map((store) => fill(workload, { connection, store }))).toEqual([16, 8, 4])
})

it("a user's busy lane is not forgotten with its idle ones", () => {
  const [workload, connection] = [new Workload({ maxUserQueueBytes: 400_000 }), new InFlight()]
  const pass = (given: Partial<Work>) =>
    Effect.runSync(workload.call({ ...work, connection, ...given }, () => Effect.void))
  pass({ lane: "read", store: "a" })
  pass({ store: "b" })
  expect(fill(workload, { connection, store: "a" })).toBe(4)
  for (let i = 0; i < 1024; i++) pass({ user: `user ${i}` })
  expect(workload.users).toBeLessThan(10)
  expect(fill(workload, { connection, store: "a" })).toBe(0)
})
