/**
 * `LockRules` and `LockTable`: the modes, queueing, upgrades and deadlock detection of hierarchical locks in memory.
 */
import { assert, describe, it } from "@effect/vitest"
import { LockTable, minUnusedNodes } from "../../../src/core/locks/LockTable.ts"
import type { Request } from "../../../src/core/locks/LockTable.ts"
import type { CachedNodeMode } from "../../../src/core/locks/LockTickets.ts"
import * as Rules from "../../../src/core/locks/LockRules.ts"
import * as Prng from "../../../testing/Prng.ts"

const chain = (path: string): ReadonlyArray<string> => {
  const parts = path.split("/").filter((p) => p !== "")
  return ["/", ...parts.map((_, i) => `/${parts.slice(0, i + 1).join("/")}`)]
}
const nodes = (read: ReadonlyArray<string>, write: ReadonlyArray<string>) =>
  Rules.expand(read.map(chain), write.map(chain))

const ask = (table: LockTable, read: ReadonlyArray<string>, write: ReadonlyArray<string>): Request => {
  const got = table.request(nodes(read, write), { owner: undefined, granted: () => {} })
  assert.notProperty(got, "cycle")
  return got as Request
}

describe("LockRules", () => {
  it("compatibility is symmetric, and a combined mode grants no less", () => {
    for (const a of Rules.modes) {
      for (const b of Rules.modes) {
        assert.strictEqual(Rules.compatible(a, b), Rules.compatible(b, a))
        const both = Rules.combine(a, b)
        for (const c of Rules.modes) {
          if (Rules.compatible(both, c)) assert.isTrue(Rules.compatible(a, c) && Rules.compatible(b, c))
        }
      }
    }
  })

  it("a request that reads /a and writes /a/b holds SIX on /a", () => {
    const wanted = nodes(["/a"], ["/a/b"]).map(({ mode, node }) => `${node} ${Rules.modeNames[mode]}`)
    assert.deepStrictEqual(wanted, ["/ IX", "/a SIX", "/a/b X"])
  })
})

describe("LockTable", () => {
  it("a lock on read /a and write /a/b excludes readers of /a and other writers below it", () => {
    const table = new LockTable()
    const first = ask(table, ["/a"], ["/a/b"])
    assert.strictEqual(first.state, "granted")
    assert.strictEqual(ask(table, ["/a"], []).state, "waiting")
    assert.strictEqual(ask(table, ["/a"], ["/a/c"]).state, "waiting")
    assert.strictEqual(ask(table, ["/c"], []).state, "granted")
  })

  it("a cached reference to an evicted node keeps no other nodes in memory", () => {
    const table = new LockTable()
    const idle: ReadonlyArray<CachedNodeMode> = nodes([], ["/idle"])
    table.release(table.requestIfFree(idle, undefined)!)
    for (let i = 0; i < 2 * minUnusedNodes; i++) table.release(ask(table, [], [`/${i}`]))
    assert.strictEqual(idle.at(-1)!.entry?.map.size, 0)
  })

  it("if a waiting writer is cancelled, the readers behind it get the lock immediately", () => {
    const table = new LockTable()
    ask(table, ["/a"], [])
    const writer = ask(table, [], ["/a"])
    const reader = ask(table, ["/a"], [])
    assert.strictEqual(reader.state, "waiting")
    table.release(writer)
    assert.strictEqual(reader.state, "granted")
  })

  it("of 64 waiting writers, a release wakes one", () => {
    const table = new LockTable()
    const all = Array.from({ length: 64 }, () => ask(table, [], ["/a/b"]))
    for (const request of all) table.release(request)
    assert.isAtMost(table.wakeUps, 63)
  })

  it("a second read lock behind a waiting writer is reported as a cycle", () => {
    const table = new LockTable()
    const held = ask(table, ["/a"], [])
    const writer = ask(table, [], ["/a"])
    const again = table.request(nodes(["/a"], []), { owner: undefined, holding: [held], granted: () => {} })
    assert.property(again, "cycle")
    table.release(held)
    assert.strictEqual(writer.state, "granted")
  })

  it("an upgrade waits for the other readers, and overtakes waiting writers", () => {
    const table = new LockTable()
    const a = ask(table, ["/a"], [])
    const b = ask(table, ["/a"], [])
    const writer = ask(table, [], ["/a"])
    let up = false
    assert.isUndefined(table.upgrade(a, nodes([], ["/a"]), { granted: () => (up = true) }))
    assert.isFalse(up)
    assert.strictEqual(ask(table, ["/a"], []).state, "waiting")
    table.release(b)
    assert.isTrue(up)
    assert.strictEqual(writer.state, "waiting")
    table.release(a)
    assert.strictEqual(writer.state, "granted")
  })

  it("the second client that upgrades a node gets a deadlock cycle", () => {
    const table = new LockTable()
    const a = ask(table, ["/a"], [])
    const b = ask(table, ["/a"], [])
    assert.isUndefined(table.upgrade(a, nodes([], ["/a"]), { granted: () => {} }))
    assert.isDefined(table.upgrade(b, nodes([], ["/a"]), { granted: () => {} }))
    table.release(b)
    assert.strictEqual(a.state, "granted")
  })

  it("an upgrade does not overtake an earlier request that waits for another path", () => {
    const table = new LockTable()
    const holder = ask(table, [], ["/b"])
    const earlier = ask(table, ["/a", "/b"], [])
    const upgrader = ask(table, ["/a"], [])
    let up = false
    table.upgrade(upgrader, nodes([], ["/a"]), { granted: () => (up = true) })
    table.release(holder)
    assert.strictEqual(earlier.state, "granted")
    assert.isFalse(up)
    table.release(earlier)
    assert.isTrue(up)
  })

  it("deadlock detection finds no cycle for a nested request behind 12,000 waiters", () => {
    const table = new LockTable()
    for (let i = 0; i < 12_000; i++) ask(table, [], ["/a"])
    const held = ask(table, [], ["/b"])
    const nested = table.request(nodes([], ["/a"]), { owner: undefined, holding: [held], granted: () => {} })
    assert.notProperty(nested, "cycle")
  })

  for (const seed of [1, 2, 3, 4, 5, 6, 7, 8]) {
    it(`random programs: holders are compatible, none waits needlessly, all finish (seed ${seed})`, () => {
      const random = Prng.make(seed)
      const paths = ["/", "/a", "/a/b", "/a/c", "/a/b/d", "/e"]
      const table = new LockTable()
      const live: Array<Request> = []
      let upgrades = 0
      const check = (): void => {
        for (const node of table.occupiedNodes()) {
          const at = table.requestsAt(node).filter(({ request }) => live.includes(request))
          const held = at.filter(({ request }) => request.state === "granted" || request.state === "upgrading")
          for (const one of held) {
            for (const two of held) {
              if (one.request === two.request) continue
              assert.isTrue(Rules.compatible(one.mode, two.mode), `${node}: two holders exclude each other`)
            }
          }
        }
        const tickets: Rules.Tickets<string, number> = {
          nearest: (node, mode, before) =>
            table
              .requestsAt(node)
              .filter((t) => t.mode === mode && t.request.stamp < before)
              .at(-1)?.request.stamp
        }
        for (const request of live) {
          if (request.state !== "waiting") continue
          const { nodes: wanted } = request
          assert.isDefined(Rules.latestBlocker(tickets, wanted, request.stamp), "a request waits that nothing blocks")
        }
      }
      for (let step = 0; step < 400; step++) {
        const roll = random.unit()
        if (roll < 0.5 || live.length === 0) {
          const read = random.unit() < 0.6 ? [random.pick(paths)] : []
          const write = read.length === 0 || random.unit() < 0.3 ? [random.pick(paths)] : []
          live.push(ask(table, read, write))
        } else if (roll < 0.62) {
          const request = random.pick(live)
          if (request.state === "granted") {
            const cycle = table.upgrade(request, nodes([], [random.pick(paths)]), { granted: () => upgrades++ })
            if (cycle !== undefined) assert.strictEqual(request.state, "granted")
          }
        } else {
          const request = random.pick(live)
          live.splice(live.indexOf(request), 1)
          table.release(request)
        }
        check()
      }
      while (live.length > 0) {
        const request = live.find((r) => r.state === "granted")
        assert.isDefined(request, "everyone waits: a deadlock")
        live.splice(live.indexOf(request!), 1)
        table.release(request!)
        check()
      }
      assert.deepStrictEqual(table.occupiedNodes(), [])
      assert.isAbove(upgrades, 0)
    })
  }
})
