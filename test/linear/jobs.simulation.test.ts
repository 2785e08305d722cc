/** A job of `jobs.ts` at ten times the size costs at most 15 times the reads, the bytes and the calls of a predicate. */
import { describe, expect, it } from "vitest"
import { Record } from "effect"
import { measureJob, places } from "./jobs.ts"

const n = 50

describe.each(Record.keys(places))("%s", (place) => {
  it.each(places[place])("%s", async (name) => {
    const [small, large] = [await measureJob(name, place, n), await measureJob(name, place, 10 * n)]
    for (const count of Record.keys(small)) expect(large[count], count).toBeLessThanOrEqual(15 * small[count])
  })
})
