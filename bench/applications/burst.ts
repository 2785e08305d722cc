/**
 * A flash sale: 600 customers pay into one account at once, and 100 more each second. Requests arrive by the clock, whether
 * or not earlier ones have ended. So a congested system falls further behind, and the p99 shows that.
 *
 * Three processes are 1 ms from PostgreSQL. `lateP99Millis` is the p99 of the last second. Checks that each payment is
 * in the balance once.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import { type Measure, percentile, type Subject, type Workload } from "../lib.ts"
import { range } from "../support/callers.ts"
import { withChildren } from "../support/children.ts"
import { now } from "../support/counts.ts"
import { onSystem, type System } from "../support/systems.ts"
import type { Style } from "./banks.ts"
import type { Api } from "./burstChild.ts"

const program = join(import.meta.dirname, "burstChild.ts")

const PROCESSES = 3
const BURST = 600
const PER_SECOND = 100

/** The burst comes after so many seconds of the usual rate, and that rate goes on for `AFTER_SECONDS`. */
const BEFORE_SECONDS = 2
const AFTER_SECONDS = 8

/** When each request arrives, in milliseconds after the burst. */
const arrivals = (scale: number): ReadonlyArray<number> => [
  ...range(Math.ceil(BURST * scale)).map(() => 0),
  ...range(Math.ceil((BEFORE_SECONDS + AFTER_SECONDS) * PER_SECOND * scale)).map(
    (i) => (i / PER_SECOND - BEFORE_SECONDS * scale) * 1000
  )
]

const measuring =
  (system: System, style: Style): Subject["run"] =>
  (_, scale) =>
    onSystem({ system, delayMillis: 1 }, ({ address }) =>
      withChildren<Api, Measure>({ program, settings: { ...address, style }, count: PROCESSES }, async (children) => {
        await children[0]!.call("load")
        const burstAt = now() + (BEFORE_SECONDS * scale + 0.5) * 1000
        const times = arrivals(scale).map((millis) => burstAt + millis)
        const shareOf = (index: number) => times.filter((_, i) => i % PROCESSES === index)
        const payments = (await Promise.all(children.map((child, i) => child.call("pay", shareOf(i))))).flat()
        assert.equal(await children[0]!.call("takings"), times.length)
        const p99From = (from: number) =>
          percentile(
            payments.filter(({ arrived }) => arrived >= from).map(({ millis }) => millis),
            0.99
          )
        return { value: p99From(burstAt) * 1000, details: { lateP99Millis: p99From(Math.max(...times) - 1000) } }
      })
    )

export const workloads: ReadonlyArray<Workload> = [
  {
    name: `${BURST} at once, ${PROCESSES} processes`,
    unit: "micros",
    ours: { name: "Weft", run: measuring("Weft on PostgreSQL", "transactions") },
    peer: { name: "one SQL statement", run: measuring("PostgreSQL", "SQL") },
    goal: 2
  }
]
