/**
 * Tests how a node learns that it was removed from the cluster. Its store then closes permanently, so a node that is
 * still a member must never be told so.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import * as TestClock from "effect/testing/TestClock"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { awaitRemoval } from "../../src/node/Membership.ts"
import type { Connections } from "../../src/Transport.ts"
import { awaitEvent, startNode, tickInterval } from "../support/nodes.ts"

const members = { a: "a", b: "b", c: "c" }

it.live("a deposed leader does not say that a newer member was removed", () =>
  Effect.gen(function* () {
    const transport = new LocalNetwork()
    // Like a paused process, "a" does not notice that it has lost its majority.
    const limits = { electionTicks: 10_000, requestTicks: 5 }
    const a = yield* startNode({ id: "a", transport, members, limits, leaderWaitTimeout: 0 })
    const others = yield* Effect.forEach(["b", "c"], (id) => startNode({ id, transport, members }))
    const lead = Effect.sync(() => a.driver.hint({ _tag: "Campaign" }))
    yield* Effect.retry(Effect.andThen(lead, a.add(0)), Schedule.spaced(tickInterval))
    // Until they know of a commit, they could not elect a leader without "a".
    for (const other of others) yield* other.read()
    transport.isolated.add("a")
    const d = yield* startNode({ id: "d", transport, join: ["b"] })
    yield* awaitEvent(d, "ConfigurationChanged", ({ configuration }) => configuration.voters.includes("d"))
    // A node without a leader gets the list of members by such a request.
    assert.deepInclude((yield* Effect.flip(a.remove("d"))).reason, { _tag: "Refused", because: "NotLeader" })
  })
)

it.effect("an empty initial member does not count as removed from a recovered cluster that it has yet to join", () =>
  Effect.gen(function* () {
    const { driver } = yield* startNode({ id: "b", transport: new LocalNetwork(), members })
    const ask: Connections["ask"] = () => Effect.succeed({ _tag: "Done", changed: false, addresses: { a: "a" } })
    const removal = yield* Effect.forkChild(awaitRemoval(driver, { ask }, members))
    yield* TestClock.adjust("5 seconds")
    assert.isUndefined(removal.pollUnsafe())
  })
)
