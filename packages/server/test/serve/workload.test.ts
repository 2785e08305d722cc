/** `Workload`: how the calls to the stores of one server share its limits. */
import { Effect } from "effect"
import { expect, it } from "vitest"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { type Call, guards } from "../../src/serve/calls/middleware.ts"
import { InFlight, type Work, Workload } from "../../src/serve/limits/Workload.ts"

/** With the fixed overhead of a call, each call counts as 100,000 bytes. */
const work = { name: "call", lane: "wait", user: "ada", bytes: 100_000 - 2048, weight: 1 } as const

/** Starts calls that never end, until one is refused. Returns how many have started. */
const fill = (workload: Workload, given: Pick<Work, "connection" | "store">) => {
  const isStarted = () =>
    Effect.runFork(workload.call({ ...work, ...given }, () => Effect.never)).pollUnsafe() === undefined
  let started = 0
  while (isStarted()) started++
  return started
}

it.each(["maxQueueBytes", "maxUserQueueBytes"])("each further store that hangs gets half as much of %s", (limit) => {
  const [workload, connection] = [new Workload({ [limit]: 1_600_000 }), new InFlight()]
  expect(["a", "b", "c"].map((store) => fill(workload, { connection, store }))).toEqual([16, 8, 4])
})

it("evicting idle users preserves the count of a user who has both busy and idle lanes", () => {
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

it.each(["read", "write", "wait", "keepAlive"] as const)(
  "a running call in the lane %s stays counted when another call of that lane ends",
  (lane) => {
    const [workload, connection] = [new Workload({}), new InFlight()]
    const call = (self: Effect.Effect<void>) => workload.call({ ...work, lane, connection, store: "a" }, () => self)
    const open = Effect.runFork(call(Effect.never))
    Effect.runSync(call(Effect.void))
    expect(connection.of("a").calls[lane]).toBe(1)
    open.interruptUnsafe()
    expect(connection.byStore.size).toBe(0)
  }
)

it("a call counts towards maxCalls while its partition is still being determined", () => {
  const target = {
    name: "pay",
    call: "pay",
    isWrite: true,
    store: undefined,
    waits: true,
    circuitBreakerOf: () => Effect.never
  }
  const pay = guards({ maxCalls: 2 }).call("pay", target, () => Effect.void)
  // The limits use a client only as a key.
  const call = { client: {}, headers: {} } as Call
  const start = () => Effect.runFork(Effect.provideService(pay({}, call), Caller, administrator) as Effect.Effect<void>)
  expect([start(), start(), start()].map((fiber) => fiber.pollUnsafe()?._tag)).toEqual([
    undefined,
    undefined,
    "Failure"
  ])
})
