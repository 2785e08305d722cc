/**
 * Regression tests: shrunk histories in which the simulation of browser clients ("pages") has found a bug. They are too
 * rare for its short run. Each must satisfy all invariants of `check.ts`.
 */
import { expect, it } from "vitest"
import type { FaultName } from "./faults.ts"
import { play } from "./History.ts"
import type { FunctionName, QueryName } from "./model.ts"
import type { Action, Plan } from "./plan.ts"

const show = (query: QueryName): Action => ({ kind: "show", query, team: "red" })

const fault = (name: FaultName, millis: number, choice = 0): Action => ({ kind: "fault", name, millis, choice })

const payloadOf = (op: string) => ({ op, team: "red", id: 9, rank: 0 })

const mutate = (name: FunctionName, op: string): Action => ({
  kind: "mutate",
  name,
  payload: payloadOf(op),
  isOptimistic: true,
  hasKey: false
})

/** Runs a history with one browser client. The keys of `actions` are times in milliseconds. */
const test = (name: string, setup: Partial<Plan>, actions: Record<number, Action>) =>
  it(name, async () => {
    const { log, violations } = await play({
      seed: 1,
      storeFaultRate: undefined,
      hasReplicas: false,
      messageFaultRate: 0,
      loginMillis: 3_600_000,
      releases: ["new", "new"],
      pages: [{ user: "ada", release: "new", isBalanced: false, aheadMillis: 0, latencyMillis: 20 }],
      steps: Object.entries(actions).map(([at, action]) => ({ ...action, atMillis: Number(at), page: 0 })),
      ...setup
    })
    expect(violations, log.join("\n")).toEqual([])
  })

test(
  "an edit is shown only once after a login in another tab",
  {},
  { 0: show("mine"), 500: mutate("put", "a"), 1000: fault("login in another tab", 2000), 1100: mutate("put", "b") }
)

test(
  "a server whose reads lag does not refuse an edit because it misses the previous edit",
  { storeFaultRate: 0, hasReplicas: true },
  {
    0: mutate("remove", "a"),
    500: fault("connection reset", 0),
    1000: mutate("remove", "b"),
    1520: fault("replica of the store lags", 1000),
    1521: mutate("put", "c"),
    1700: mutate("rename", "d")
  }
)

test(
  "a result that the client has held back for a slow query does not undo a later edit",
  { seed: 2116 },
  {
    0: show("mine"),
    838: { kind: "load more", team: "blue" },
    842: mutate("put", "a"),
    862: mutate("put", "b"),
    881: fault("slow query", 343, 19)
  }
)

test(
  "a list keeps its rows in a long outage, while it waits to load more",
  { seed: 5033, pages: [{ user: "bob", release: "new", isBalanced: true, aheadMillis: 0, latencyMillis: 150 }] },
  {
    0: show("first"),
    309: mutate("put", "a"),
    1262: { kind: "load more", team: "red" },
    2093: fault("offline", 90_000, 44)
  }
)

test(
  "an edit that has expired on a page whose clock is ahead does not run",
  {
    seed: 8099,
    loginMillis: 28_800_000,
    pages: [{ user: "ada", release: "new", isBalanced: true, aheadMillis: 108_000_000, latencyMillis: 20 }]
  },
  {
    0: show("first"),
    619: fault("login in another tab", 1554),
    620: mutate("put", "a"),
    636: fault("laptop closed", 387, 26)
  }
)
