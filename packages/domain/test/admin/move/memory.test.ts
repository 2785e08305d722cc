/**
 * The mover must not retain the pages that it has written. Whatever survives V8's minor garbage collections stays until
 * the heap has grown severalfold, and so determines the peak memory of a move.
 */
import { getHeapStatistics, setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Target } from "../../../src/admin/move/Target.ts"
import { DirectWriter } from "../../../src/backend/DirectWriter.ts"
import { makeLocation } from "./World.ts"

setFlagsFromString("--expose-gc")
const collect: (options: { readonly type: "minor" }) => void = runInNewContext("gc")

const [rounds, pages, pageCells, keyBytes] = [21, 20, 100, 1_000]

/** Returns deletions of keys that the target does not have, so that the target itself retains nothing. */
const makePage = () =>
  Array.from({ length: pageCells }, (_, i) => ({ key: Buffer.alloc(keyBytes, `${i} `).toString(), value: undefined }))

it.effect("a page that the mover has written does not survive a minor collection", () =>
  Effect.gen(function* () {
    const location = makeLocation()
    const target = new Target(location, yield* DirectWriter.make(location))
    yield* target.inspect("mover")
    const growths: Array<number> = []
    for (let round = 0; round < rounds; round++) {
      const before = getHeapStatistics().used_heap_size
      for (let page = 0; page < pages; page++) yield* target.write(makePage())
      collect({ type: "minor" })
      growths.push(getHeapStatistics().used_heap_size - before)
    }
    // The median leaves out full collections and the compiler's work.
    expect(growths.toSorted((a, b) => a - b)[rounds >> 1]).toBeLessThan((pages * pageCells * keyBytes) / 2)
  })
)
