/** A Raft node warns before it runs out of memory, and before its certificate expires. */
import { Clock, Effect, Logger, Metric, Schedule } from "effect"
import { expect, it } from "vitest"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { nearLimitsOf } from "../../src/node/nearLimits.ts"
import { measureMemory } from "../../src/node/processMemory.ts"
import { Unreachable } from "../../src/RaftError.ts"
import type { Transport } from "../../src/Transport.ts"
import { certificates } from "../support/certificates.ts"
import { startNode, startOnTcp } from "../support/nodes.ts"

const day = 86_400_000

it("a node warns from 80% of a limit of memory, and two weeks before its certificate expires", () => {
  const levelsAt = (live: number, resident: number, millisLeft: number) => {
    const memory = { heap: { usedBytes: live, maxBytes: 100 }, resident: { usedBytes: resident, maxBytes: 1000 } }
    const chain = [{ fromMillis: -365 * day, untilMillis: millisLeft }]
    return Object.values(nearLimitsOf("a", memory, chain, 0)).map((near) => near?.level)
  }
  expect(levelsAt(79, 799, 14 * day + 1)).toEqual([undefined, undefined, undefined])
  expect(levelsAt(80, 799, 14 * day)).toEqual(["error", undefined, "warning"])
  expect(levelsAt(79, 800, -1)).toEqual([undefined, "error", "error"])
})

it("a node warns of a short-lived certificate only in its last quarter, but of its authority two weeks ahead", () => {
  const unused = { usedBytes: 0, maxBytes: 1 }
  const daily = { fromMillis: 0, untilMillis: day }
  const expiryInWarning = (authorityDays: number, nowMillis: number) => {
    const chain = [daily, { fromMillis: -365 * day, untilMillis: authorityDays * day }]
    const { certificate } = nearLimitsOf("a", { heap: unused, resident: unused }, chain, nowMillis)
    return certificate?.message.match(/expires at ([\d-]+)/)?.[1]
  }
  expect(expiryInWarning(365, 0.75 * day - 1)).toBeUndefined()
  expect(expiryInWarning(365, 0.75 * day)).toBe("1970-01-02")
  expect(expiryInWarning(14, 0)).toBe("1970-01-15")
  expect(expiryInWarning(14, 0.75 * day)).toBe("1970-01-02")
})

it("each node logs an expiring certificate once, sets its gauge, and reports it to its peers", async () => {
  const logs: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])
  const gauge = Metric.gauge("weft_raft_near_limit", { description: "1 if a node is near this limit, else 0" })
  const ofB = Metric.value(Metric.withAttributes(gauge, { node: "b", limit: "certificate" }))
  const until = (value: number) =>
    Effect.repeat(ofB, { until: (now) => now.value === value, schedule: Schedule.spaced(10) })
  let daysLeft = 15
  const clock: Clock.Clock = Object.assign(Object.create(Clock.Clock.defaultValue()), {
    currentTimeMillisUnsafe: () => Date.UTC(2120, 0, 1) - daysLeft * day
  })
  const ofCertificates = (lines: ReadonlyArray<string>) =>
    lines.flatMap((line) => /certificate of Raft node "(\w)".* expires at 2120-01-01/.exec(line)?.[1] ?? []).sort()
  await Effect.gen(function* () {
    const [a] = yield* Effect.provideService(startOnTcp(["a", "b"], { certificates }), Clock.Clock, clock)
    yield* a!.add(1)
    expect(yield* a!.nearLimits).toEqual([])
    for (const days of [13, 15, 13]) {
      daysLeft = days
      yield* until(days < 14 ? 1 : 0)
    }
    expect(ofCertificates((yield* a!.nearLimits).map(({ message }) => message))).toEqual(["a", "b"])
  }).pipe(Effect.scoped, Effect.provide(logger), Effect.runPromise)
  expect(ofCertificates(logs)).toEqual(["a", "b"])
  expect(await Effect.runPromise(ofB)).toMatchObject({ value: 0 })
})

it("nearLimits warns of a connected member that can't be queried, but not of one that is down", () =>
  Effect.gen(function* () {
    const [network, members] = [new LocalNetwork(), { a: "a", b: "b", c: "c" }]
    const transport: Transport = {
      open: (endpoint) =>
        Effect.map(network.open(endpoint), (connections) => ({
          ...connections,
          ask: (address) => Effect.fail(new Unreachable({ address, detail: "the certificate has expired" }))
        }))
    }
    const a = yield* startNode({ id: "a", members, transport })
    yield* startNode({ id: "b", members, transport })
    expect(yield* a.nearLimits).toEqual([{ level: "warning", message: expect.stringMatching(/^Raft node "b"/) }])
  }).pipe(Effect.scoped, Effect.runPromise))

it("the memory can still be read after the last node has stopped", async () => {
  const measure = await Effect.runPromise(Effect.scoped(measureMemory))
  expect(measure().resident.usedBytes).toBeGreaterThan(0)
})
