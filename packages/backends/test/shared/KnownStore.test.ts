/**
 * `KnownStore.next` decides what a process does with the store that it finds when it reconnects: accept it, open it
 * again, begin a new epoch, or fail. `home` is the store that the process opened first. A version is written as
 * epoch:counter. Each case lists what successive reconnects find, and the expected decision. `test/identity` uses real
 * servers.
 */
import { maxEpoch, make as v } from "@weft/domain/core/commits/Version"
import { StoreError } from "@weft/domain/StoreError"
import { describe, expect, it } from "vitest"
import { KnownStore, type Opened, type Opening } from "../../src/internal/shared/KnownStore.ts"

const home: Opened = {
  location: { name: "home" },
  origin: undefined,
  version: v(1, 50),
  server: "first",
  nowMillis: 1000,
  createdMillis: 0,
  isNew: false
}
const elsewhere = { location: { name: "new" }, server: "second" }
const restored = (upTo: number) => ({
  ...elsewhere,
  version: v(2, 0),
  origin: { identity: "home", epoch: 2, upTo, hasReplaced: false }
})

/** What a server responds, as far as it differs from `home`, and the step that must follow. */
type Exchange = readonly [Partial<Opened>, string]

const describeStep = (known: KnownStore, step: ReturnType<KnownStore["next"]>): string => {
  if (step === undefined) return `accept ${known.location.loss?.kind ?? "same"}`
  if (StoreError.is(step)) return step.reason._tag
  return step.above === known.version ? `new epoch at ${step.location}` : `open ${step.location}`
}

const checkExchanges = (known: KnownStore, exchanges: ReadonlyArray<Exchange>, first?: Opening): void => {
  let asked = first
  for (const [found, expected] of exchanges) {
    const step = known.next(asked ?? known.opening(), { ...home, ...found })
    expect(describeStep(known, step)).toBe(expected)
    asked = StoreError.is(step) ? undefined : step
  }
}

const openHome = (reconnect = () => {}) => {
  const known = new KnownStore("the test", reconnect)
  checkExchanges(known, [[{}, "accept same"]])
  return known
}

/** A server in a new epoch, whose previous epoch ended before the version that the process has seen. */
const diverged = (server: string, epoch: number) => ({
  server,
  version: v(epoch, 50),
  location: { name: "home", epochBounds: [v(epoch - 1, 0), v(epoch - 1, 9), v(epoch, 0)] }
})

const cases: Record<string, ReadonlyArray<Exchange>> = {
  "its store after a restart: accepts it": [[{ server: "second" }, "accept same"]],
  "a new epoch without lost commits: accepts it": [[{ version: v(2, 0) }, "accept same"]],
  "lost commits in its epoch: begins a new epoch": [
    [{ version: v(1, 49) }, "new epoch at home"],
    [{ version: v(2, 0) }, "accept wentBack"]
  ],
  "an earlier epoch: begins a new epoch": [[{ version: v(0, 90) }, "new epoch at home"]],
  "lost commits, and another process's new epoch: notes the loss": [[diverged("second", 2), "accept wentBack"]],
  "a copy with a different commit 1:50: begins a new epoch": [
    [{ server: "second", hasMadeSeen: true }, "new epoch at home"]
  ],
  "the server that has committed version 1:50: accepts it": [[{ hasMadeSeen: true }, "accept same"]],
  "an older, different store: fails with Denied, but later accepts its own store": [
    [{ ...elsewhere, createdMillis: 999 }, "Denied"],
    [{}, "accept same"]
  ],
  "another store, created at time 1000: begins an epoch there": [
    [{ ...elsewhere, createdMillis: 1000 }, "new epoch at new"]
  ],
  "another store, created after time 1000: begins an epoch there": [
    [{ ...elsewhere, createdMillis: 1001 }, "new epoch at new"]
  ],
  "no store, and later its own store again: begins a new epoch each time": [
    [{ ...elsewhere, isNew: true }, "new epoch at new"],
    [{ ...elsewhere, version: v(2, 0) }, "accept emptied"],
    [{}, "new epoch at home"],
    [{ version: v(3, 0) }, "accept wentBack"]
  ],
  "a complete backup in a new location: opens it without a loss": [
    [restored(v(1, 50)), "open new"],
    [restored(v(1, 50)), "accept same"]
  ],
  "an older backup in a new location: opens it, and notes the loss": [
    [restored(v(1, 49)), "open new"],
    [restored(v(1, 49)), "accept wentBack"]
  ],
  "two alternating servers that lack each other's commits: fails with Denied at the fourth switch": [
    [diverged("second", 2), "accept wentBack"],
    [diverged("first", 3), "accept wentBack"],
    [diverged("second", 4), "accept wentBack"],
    [diverged("first", 5), "Denied"],
    [diverged("second", 4), "accept wentBack"]
  ],
  "two alternating servers with all commits, and then a loss on the current server: notes the loss": [
    ...["second", "first", "second", "first"].map((server): Exchange => [{ server }, "accept same"]),
    [diverged("first", 2), "accept wentBack"]
  ],
  "a loss in the last epoch: fails with LimitExceeded": [
    [{ version: v(maxEpoch, 50) }, "accept same"],
    [{ version: v(maxEpoch, 49) }, "LimitExceeded"]
  ]
}

describe("a process has seen version 1:50 at time 1000, and finds", () => {
  for (const [name, exchanges] of Object.entries(cases)) it(name, () => checkExchanges(openHome(), exchanges))
})

it.for<[string, ...Exchange]>([
  ["the same history", {}, "accept same"],
  ["another server", { server: "second" }, "new epoch at home"],
  [
    "another epoch",
    { version: v(2, 0), location: { name: "home", epochBounds: [v(1, 0), v(1, 50), v(2, 0)] } },
    "accept wentBack"
  ]
])("a later version seen during a reconnect is kept, if the reconnect finds %s", ([, ...exchange]) => {
  const known = openHome()
  const asked = known.opening()
  known.note(v(1, 51), 1001)
  checkExchanges(known, [exchange], asked)
  expect(known.version).toBeGreaterThanOrEqual(v(1, 51))
})

it("another store is Denied if it was created while the process still used its own", () => {
  const known = openHome()
  known.note(home.version, 2000)
  checkExchanges(known, [[{ ...elsewhere, createdMillis: 1500 }, "Denied"]])
})

it("the caller's request for a new epoch is carried over to a new location", () => {
  const known = openHome()
  expect(known.next(known.opening(v(5, 0)), { ...home, ...restored(home.version) })).toMatchObject({ above: v(5, 0) })
})

it.for([
  ["first", 0],
  ["second", 1]
] as const)("another store on the %s server causes %i new connections", ([server, count]) => {
  let connections = 0
  checkExchanges(
    openHome(() => connections++),
    [[{ ...elsewhere, server }, "Denied"]]
  )
  expect(connections).toBe(count)
})
