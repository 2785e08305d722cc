/**
 * Tests the acknowledgement modes of replicated objects. By default, a command returns when a majority has it. With
 * `all`, it waits until all voters have applied it. With `bestEffort`, it waits only for the leader.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import type { Unconfirmed } from "../../src/Replicated.ts"
import { startThree } from "../support/objects.ts"

/** Three nodes that have a leader, the leader first. */
const startWithLeader = (transport: LocalNetwork, leaderWaitTimeout = 60_000) =>
  Effect.gen(function* () {
    const nodes = yield* startThree({ counter: Objects.counter }, { transport, leaderWaitTimeout })
    // The first election may take longer than `leaderWaitTimeout`.
    yield* Effect.eventually(nodes[0]!.objects.counter.set(0))
    // Opens a session, for which a node needs the others.
    for (const { bestEffort } of nodes) yield* Effect.eventually(bestEffort.counter.add(0))
    const isLeader = ({ node }: (typeof nodes)[number]) => node.driver.raft.role === "leader"
    return [...nodes.filter(isLeader), ...nodes.filter((node) => !isLeader(node))]
  })

describe("commands that wait for all voters", () => {
  it.live("are in the local state of each voter when they return", () =>
    Effect.gen(function* () {
      const nodes = yield* startWithLeader(new LocalNetwork())
      for (let i = 1; i <= 60; i++) {
        assert.strictEqual(yield* nodes[i % 3]!.all.counter.inc(), i)
        const local = yield* Effect.forEach(nodes, ({ objects }) => objects.counter.read("local"))
        assert.deepStrictEqual(local, [i, i, i])
      }
    })
  )

  it.live("take effect, but fail while a voter is partitioned", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const [leader, , follower] = yield* startWithLeader(transport, 500)
      const { id } = follower!.node
      transport.isolated.add(id)
      // On a busy machine, a voter that runs may be late, too. The command takes effect even then, so it is idempotent.
      const { reason } = yield* Effect.repeat(Effect.flip(leader!.all.counter.set(1)), {
        while: ({ reason }) => reason._tag === "NotApplied" && reason.nodes.length > 1
      })
      assert.deepStrictEqual(reason._tag === "NotApplied" && reason.nodes, [id])
      assert.strictEqual(yield* leader!.objects.counter.read(), 1)
      transport.isolated.clear()
      assert.strictEqual(yield* Effect.retry(leader!.all.counter.set(2), { times: 20 }), 2)
      assert.strictEqual(yield* follower!.objects.counter.read("local"), 2)
    })
  )
})

describe("commands with best effort", () => {
  it.live("return once the leader has appended them, and are lost if that leader is partitioned", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const [leader, follower] = yield* startWithLeader(transport)
      const result: Unconfirmed = yield* follower!.bestEffort.counter.add(10)
      assert.strictEqual(result._tag, "Unconfirmed")
      assert.strictEqual(yield* leader!.objects.counter.read(), 10)
      transport.isolated.add(leader!.node.id)
      yield* leader!.bestEffort.counter.add(100)
      assert.strictEqual(yield* follower!.objects.counter.inc(), 11)
      transport.isolated.clear()
      assert.strictEqual(yield* leader!.objects.counter.inc(), 12)
    })
  )
})
