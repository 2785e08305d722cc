/**
 * `DMap` with a thousand and with a million entries. The cost of an operation on one key must not depend on the number
 * of entries.
 *
 * The main workloads reuse a limited set of keys, spread over the whole map. With all million keys in sequence, the
 * processor's caches dominate: a plain JavaScript `Map` is then 15 to 20 times slower than with a thousand keys. So
 * that workload is compared with the plain `Map` as its limit.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import { effectRate, syncRate, type Subject, type Workload } from "../lib.ts"
import { onMemory } from "./ours.ts"
import { must } from "../support/peers.ts"

const FEW = 1_000
const MANY = 1_000_000
const ENTRIES_A_TRANSACTION = 5_000

type Kind = "get" | "set" | "insert and remove"
type Keys = "a thousand keys of it" | "every key"

const subject = (kind: Kind, entries: number, keys: Keys): Subject => ({
  name: `DMap ${kind}, ${entries.toLocaleString("en")} entries, ${keys}`,
  run: (seconds) => {
    const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
    const next = walk(entries, keys)
    let at = 0
    const one = {
      get: Effect.suspend(() => map.get(next())),
      set: Effect.suspend(() => map.set(next(), at++)),
      "insert and remove": Effect.suspend(() => {
        const key = next() - entries
        return Effect.andThen(map.set(key, at++), map.remove(key))
      })
    }[kind]
    const program = Effect.gen(function* () {
      for (let from = 0; from < entries; from += ENTRIES_A_TRANSACTION) {
        const length = Math.min(ENTRIES_A_TRANSACTION, entries - from)
        yield* map.setMany(Array.from({ length }, (_, i) => [from + i, i] as const))
      }
      const value = yield* effectRate(one, seconds)
      const size = yield* map.size
      must(size === entries, `${size} entries instead of ${entries}`)
      return { value }
    })
    return onMemory(program)
  }
})

/** A step size that shares no divisor with the number of entries visits every key, in scattered order. */
const walk = (entries: number, keys: Keys) => {
  const [step, of] = keys === "every key" ? [611_953, entries] : [entries / FEW, entries]
  let at = 0
  return () => (at = (at + step) % of)
}

const encode = (n: number) =>
  `map\u0000\u0001${String.fromCharCode((n >>> 24) & 255, (n >>> 16) & 255, (n >>> 8) & 255, n & 255)}`

/** The same sequence on a plain map, with the key as a string like ours. */
const plainMap: Subject = {
  name: "plain Map get, 1,000,000 entries, every key",
  run: async (seconds) => {
    const map = new Map(Array.from({ length: MANY }, (_, i) => [encode(i), { cell: { value: i } }]))
    const next = walk(MANY, "every key")
    let sum = 0
    const value = syncRate(() => (sum += map.get(encode(next()))!.cell.value), seconds)
    must(sum > 0, "nothing was read")
    return { value }
  }
}

const workload = (kind: Kind) => ({
  name: `${kind} at a million entries, against a thousand`,
  unit: "perSecond" as const,
  ours: subject(kind, MANY, "a thousand keys of it"),
  peer: subject(kind, FEW, "a thousand keys of it"),
  floor: 0.25
})

export const workloads: ReadonlyArray<Workload> = [
  workload("get"),
  workload("set"),
  workload("insert and remove"),
  {
    name: "get at a million entries, every key in sequence",
    unit: "perSecond",
    ours: subject("get", MANY, "every key"),
    peer: subject("get", FEW, "every key"),
    limit: plainMap
  }
]
