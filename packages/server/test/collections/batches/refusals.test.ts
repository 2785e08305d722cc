/** A refused batch harms no other call. Each plan has one bad call, and is compared with a run of single calls. */
import { Array, Effect, Option } from "effect"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../../src/Client.ts"
import * as Collections from "../../../src/Collections.ts"
import { serveApi } from "../../support/clients.ts"
import { run } from "../../support/served.ts"
import type { Plan, Step } from "./plan.ts"
import { play } from "./play.ts"
import { api, remote } from "./shop.ts"

const { mails, users } = remote

const step = (call: Step["call"], more?: Partial<Step>): Step => ({
  name: "call",
  call,
  pauseMillis: 0,
  hasLostLock: false,
  ...more
})

const set = (n: number, profile = "") => users.set(n, { address: n === 10 ? 0 : n, profile })
const sets = (count: number, profile?: string) => Array.makeBy(count, (n) => step(set(n, profile)))
const usual: Plan["setting"] = {
  seed: 1,
  linkMillis: 0,
  storeMillis: 20,
  hasNoCache: false,
  layout: "plain",
  isRestricted: false,
  hasLiveQuery: false,
  requestWrites: 100_000,
  maxCalls: undefined,
  faults: [],
  concurrency: 300
}

it.each<{ name: string; steps: Array<Step>; setting?: Partial<Plan["setting"]>; errors?: Array<string> }>([
  {
    name: "an import beyond the send window, on a slow link",
    steps: sets(400, "x".repeat(1000)),
    setting: { linkMillis: 175, storeMillis: undefined }
  },
  {
    name: "a take that is interrupted before the refusal",
    steps: [
      ...sets(30),
      step(Effect.map(Effect.timeoutOption(users.takeFirst({ from: 1000 }), 5), Option.flatten)),
      step(users.setMany([[99, { address: 99, profile: "" }]]))
    ]
  },
  {
    name: "a write under a lost lock, and a write that arrives after the refusal",
    steps: [...sets(12), step(set(100), { hasLostLock: true }), step(set(12), { pauseMillis: 300 })],
    setting: { linkMillis: 400, storeMillis: 2 },
    errors: ["NotUnique", "LockError"]
  },
  {
    name: "a write that is not one transaction",
    steps: Array.makeBy(12, (n) => mails.add([n, ""], { maxAttempts: n === 10 ? 0 : 1 }))
      .map((add) => step(Effect.asVoid(add)))
      .concat(step(mails.removeAll({ state: "waiting" }))),
    errors: ["InvalidInput"]
  }
])("only the bad call fails beside $name", async ({ errors = ["NotUnique"], setting, steps }) => {
  const { batches, outcomes, violations } = await play({ setting: { ...usual, ...setting }, steps })
  expect([violations, outcomes.filter((outcome) => typeof outcome === "string")]).toEqual([[], errors])
  expect(batches).toBeGreaterThan(0)
})

it("under a steady load, only the calls that were in flight at the refusal are resent", async () => {
  const later = Array.makeBy(200, (n) => step(set(20 + n), { pauseMillis: 5 }))
  const setting = { ...usual, linkMillis: 25, storeMillis: undefined }
  const { copies, violations } = await play({ setting, steps: [...sets(12), ...later] })
  expect(violations).toEqual([])
  expect(copies).toBeLessThan(250)
})

it("the calls behind a refused batch need no timer, so a test with a TestClock ends", () =>
  Effect.gen(function* () {
    const onlyUsers = { users: api.users }
    const { port } = yield* serveApi(onlyUsers, MemoryBackend.layer())
    const { users: own } = Collections.remote(onlyUsers)
    const writes = Array.makeBy(200, (n) => Effect.isFailure(own.set(n, { address: n === 10 ? 0 : n, profile: "" })))
    const failures = yield* Effect.provide(
      Effect.andThen(own.size, Effect.all(writes, { concurrency: "unbounded" })),
      Client.layer(onlyUsers, `weft://127.0.0.1:${port}`)
    )
    expect(failures.flatMap((hasFailed, n) => (hasFailed ? [n] : []))).toEqual([10])
  }).pipe(Effect.scoped, Effect.provide(TestClock.layer()), run))
