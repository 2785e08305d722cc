/**
 * Memory of a `DMap` entry: a million entries of a string key and a struct of two fields, in a store in memory. The heap
 * is measured after a forced garbage collection, without what an empty store takes.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import type { Measure, Subject, Workload } from "../lib.ts"
import { onMemory } from "./ours.ts"
import { must } from "../support/peers.ts"

const ENTRIES = 1_000_000
const ENTRIES_A_TRANSACTION = 1_000

interface User {
  readonly name: string
  readonly age: number
}
const keyOf = (i: number): string => `user-${i}`
const userOf = (i: number): User => ({ name: `Name ${i}`, age: i % 100 })

const heapBytes = (): number => {
  for (let i = 0; i < 3; i++) globalThis.gc!()
  const { external, heapUsed } = process.memoryUsage()
  return heapUsed + external
}

/** Bytes per entry since `before`. */
const perEntry = (before: number): Measure => ({ value: (heapBytes() - before) / ENTRIES })

const entryOf = (by: "set" | "setMany"): Subject => ({
  name: `DMap.${by}`,
  run: () => {
    const users = DMap.make("users", {
      key: Schema.String,
      value: Schema.Struct({ name: Schema.String, age: Schema.Int })
    })
    const many = (from: number) =>
      users.setMany(Array.from({ length: ENTRIES_A_TRANSACTION }, (_, i) => [keyOf(from + i), userOf(from + i)]))
    const program = Effect.gen(function* () {
      yield* users.set("first", userOf(0))
      yield* users.remove("first")
      const before = heapBytes()
      for (let i = 0; i < ENTRIES; i += by === "set" ? 1 : ENTRIES_A_TRANSACTION)
        yield* by === "set" ? users.set(keyOf(i), userOf(i)) : many(i)
      const measure = perEntry(before)
      const size = yield* users.size
      must(size === ENTRIES, `${size} entries instead of ${ENTRIES}`)
      return measure
    })
    return onMemory(program)
  }
})

const plainMap: Subject = {
  name: "Map.set",
  run: async () => {
    const before = heapBytes()
    const map = new Map<string, User>()
    for (let i = 0; i < ENTRIES; i++) map.set(keyOf(i), userOf(i))
    const measure = perEntry(before)
    must(map.size === ENTRIES, "entries are missing")
    return measure
  }
}

const workload = (name: string, by: "set" | "setMany") => ({
  name,
  unit: "bytes" as const,
  ours: entryOf(by),
  peer: plainMap
})

export const workloads: ReadonlyArray<Workload> = [
  workload("an entry, set one by one", "set"),
  workload(`an entry, set by ${ENTRIES_A_TRANSACTION.toLocaleString("en")}`, "setMany")
]
