import { describe, expect, it } from "vitest"
import { rangeOf } from "../../src/core/commits/Reads.ts"
import { UsedKeys } from "../../src/stm/contention/UsedKeys.ts"
import type { OutdatedRead } from "../../src/stm/kernel/AbortReason.ts"
import type { Attempt } from "../../src/stm/kernel/Attempt.ts"

const keyOf = (letter: string) => `accounts\0${letter}`

describe.for(["keys", "ranges"])("a priority cell after attempts that read %s", (kind) => {
  /** Each letter is a read, and the first has a conflict. A full stop is the end of the body. */
  const play = (used: UsedKeys, script: string) => {
    const all = script.match(/\w/g)!.map(keyOf)
    const [keys, ranges] = kind === "keys" ? [all, []] : [[], all.map(rangeOf)]
    for (const read of [...keys, ...ranges]) used.willRead(read)
    const entries = keys.map((key) => ({ key, read: true }))
    used.addConflict(
      // The cast is right, because only these fields are read.
      { hasBodyEnded: script.endsWith("."), journal: { entries, ranges, writes: () => [] } } as unknown as Attempt,
      // The same holds for this cast.
      { keys: entries.slice(0, 1), ranges: ranges.slice(0, 1) } as unknown as OutdatedRead
    )
  }

  it.for([
    ["only its reads", "a whole attempt has shown them", ["a", "ab.", "a"]],
    ["only its reads", "the varying reads of a whole attempt had no conflict", ["ab.", "ac."]],
    ["the collection", "each attempt was cut short", ["a", "a"]],
    ["the collection", "the conflict was on new data", ["a.", "b."]],
    ["the collection", "a body with varying reads was cut short", ["ab.", "ac.", "a"]]
  ] as const)("covers %s if %s", ([expected, , scripts]) => {
    const used = new UsedKeys()
    for (const script of scripts) play(used, script)
    expect(used.nextCell().has(keyOf("z"))).toBe(expected === "the collection")
    expect(used.reads.has(keyOf("z"))).toBe(false)
  })

  it.for([
    ["before the whole attempt", keyOf("c"), 0],
    ["in another collection", "prices\0c", 1]
  ] as const)("covers the collection if a body was cut short at other data %s", ([, key, attempt]) => {
    const used = new UsedKeys()
    for (const [i, script] of ["ab.", "a"].entries()) {
      if (i === attempt) used.willRead(kind === "keys" ? key : rangeOf(key))
      play(used, script)
    }
    expect(used.nextCell().has(keyOf("z"))).toBe(true)
  })

  it("never covers less than the cell before", () => {
    const used = new UsedKeys()
    play(used, "a")
    used.nextCell()
    play(used, "a.")
    expect(used.nextCell().has(keyOf("z"))).toBe(true)
  })
})
