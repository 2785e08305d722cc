/**
 * Tests how empty nodes bootstrap (found) a cluster: missing founders, crashes and lost disks at each step, and
 * different lists of initial members.
 */
import { assert, describe, it } from "@effect/vitest"
import { normalConfiguration } from "../../src/core/membership/Configurations.ts"
import type { Message, RaftOptions } from "../../src/core/Types.ts"
import { ScenarioNode } from "../support/scenario/Node.ts"

/** Nodes with names of one letter. `lists` has each node's list of initial members. Nodes in `away` are partitioned. */
const makeCluster = (
  lists: Record<string, string> = { a: "abc", b: "abc", c: "abc" },
  options: Partial<RaftOptions> = {}
) => {
  const queue: Array<Message> = []
  const away = new Set<string>()
  const nodes = Object.entries(lists).map(([id, list], at) => {
    const bootstrap = normalConfiguration({ voters: list.split("") })
    const own = { id, seed: at, newIdentity: at + 1, bootstrap, ...options }
    return new ScenarioNode(
      own,
      (message) => void queue.push(message),
      () => {}
    )
  })
  const node = (id: string) => nodes.find((one) => one.id === id)!
  /** Runs for ten election timeouts, or until this many messages are delivered. */
  const run = (messages = Infinity): void => {
    for (let ticks = 0; ticks < 200; ticks++) {
      while (queue.length > 0) {
        if (messages-- === 0) return
        const message = queue.shift()!
        if (!away.has(message.from) && !away.has(message.to)) node(message.to).step({ _tag: "Receive", message })
      }
      for (const one of nodes) one.tick()
    }
  }
  const restart = (id: string, disk: "kept" | "lost"): void => {
    node(id).crash(0)
    if (disk === "lost") node(id).loseDisk()
    node(id).start()
  }
  const leaders = () => nodes.filter(({ raft }) => raft!.role === "leader").map(({ id }) => id)
  const identities = () => nodes.map(({ raft }) => raft!.lineage?.identity)
  const assertOneCluster = (when?: string): void => {
    assert.lengthOf(leaders(), 1, when)
    assert.lengthOf(new Set(identities()), 1, when)
    assert.isDefined(identities()[0], when)
  }
  return { assertOneCluster, away, identities, leaders, restart, run }
}

describe("founding", () => {
  it("waits for all initial members, while later elections need only a majority", () => {
    const { assertOneCluster, away, leaders, run } = makeCluster()
    away.add("c")
    run()
    assert.isEmpty(leaders())
    away.clear()
    run()
    assertOneCluster()
    away.add(leaders()[0]!)
    run()
    assert.lengthOf(leaders(), 1)
  })

  it("needs only a majority with the option `founding: majority`", () => {
    const { assertOneCluster, away, leaders, run } = makeCluster(undefined, { founding: "majority" })
    away.add("c")
    run()
    assert.lengthOf(leaders(), 1)
    away.clear()
    run()
    assertOneCluster()
  })

  it("is not repeated by two nodes that have lost their disks", () => {
    const { away, identities, leaders, restart, run } = makeCluster()
    run()
    const [identity] = identities()
    away.add("a")
    restart("a", "kept")
    for (const id of ["b", "c"]) restart(id, "lost")
    for (const _ of ["without the survivor", "with it"]) {
      run()
      assert.deepStrictEqual([leaders(), identities()], [[], [identity, undefined, undefined]])
      away.clear()
    }
  })

  it.each(["kept", "lost"] as const)("ends in one cluster if a founder restarts at any step, its disk %s", (disk) => {
    for (const victim of ["a", "b", "c"]) {
      for (let messages = 0; messages < 30; messages++) {
        const { assertOneCluster, restart, run } = makeCluster()
        run(messages)
        restart(victim, disk)
        run()
        assertOneCluster(`${victim} after ${messages} messages`)
      }
    }
  })

  it.each(["all", "majority"] as const)("elects no leader if the member lists differ (founding: %s)", (founding) => {
    const { leaders, run } = makeCluster({ a: "ab", b: "abc", c: "bc" }, { founding })
    run()
    assert.isEmpty(leaders())
  })
})
