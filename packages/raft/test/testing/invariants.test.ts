/**
 * Checks that the invariants of the Raft simulation detect bugs. Each test patches a bug into a class, and expects a
 * broken rule within 25 seeds, unless the bug is harmless. `npm run mutations` has many more.
 */
import { assert, describe, it } from "@effect/vitest"
import { Raft } from "../../src/core/Raft.ts"
import { Replica } from "../../src/core/clients/Replica.ts"
import { Disk } from "../../src/driver/Disk.ts"
import { Results } from "../../src/driver/Results.ts"
import { simulate } from "../support/sim/Simulation.ts"

/** Runs seeds with a replaced method until one fails. Returns the broken rule. */
const caught = <T extends object>(
  owner: T,
  name: string,
  make: (original: (...args: Array<unknown>) => unknown) => unknown
): string => {
  const before = Object.getOwnPropertyDescriptor(owner, name)
  assert.isDefined(before)
  Object.defineProperty(owner, name, { ...before, value: make(before?.value) })
  try {
    for (let seed = 1; seed <= 25; seed++) {
      const { failure } = simulate(seed, { safetyMicros: 6_000_000 })
      if (failure !== undefined) return failure.rule
    }
    return "nothing was noticed in 25 seeds"
  } finally {
    Object.defineProperty(owner, name, before as PropertyDescriptor)
  }
}

describe("the simulation", () => {
  it("catches a driver that reports writes before they are durable", () => {
    const rule = caught(
      Disk.prototype,
      "write",
      (original) =>
        function (this: Disk, ...args: Array<unknown>) {
          original.apply(this, args)
          this["listener"].persisted((args[0] as { readonly write: number }).write)
        }
    )
    assert.match(rule, /durable/)
  })

  it("catches a replica that executes a repeated command again", () => {
    const rule = caught(
      Replica.prototype,
      "applyCommand",
      (original) =>
        function (this: Replica, ...args: Array<unknown>) {
          for (const { results } of this["sessionTable"].values()) results.clear()
          return original.apply(this, args)
        }
    )
    assert.match(rule, /executed once|linearizable/)
  })

  it("passes with a driver that finds results by index alone, which is harmless", () => {
    const rule = caught(
      Results.prototype,
      "get",
      () =>
        function (this: Results, index: number) {
          return this["results"][index & this["mask"]]
        }
    )
    // Alone it is harmless, because the core already answers Superseded. `answer-by-index-alone` in `raft-replication.json` changes both.
    assert.match(rule, /nothing was noticed/)
  })

  it("catches a core that ignores some completed disk writes", () => {
    const rule = caught(
      Raft.prototype,
      "step",
      (original) =>
        function (this: Raft, ...args: Array<unknown>) {
          const input = args[0] as { readonly _tag: string }
          if (input._tag !== "Persisted" || this.lastIndex % 7 !== 0) original.apply(this, args)
        }
    )
    assert.match(rule, /leader|decided/)
  })
})
