/**
 * Offers a server ten times what it can do, and checks that it refuses the rest. Exits with 1 if a check fails.
 *
 * ```sh
 * node bench/overload.ts                      # writes, for a minute
 * node bench/overload.ts --bottleneck cpu --seconds 10
 * ```
 *
 * The server is a process with a file store. Its bottleneck is slowed down to `--capacity` calls a second, because the
 * clients must be able to offer ten times as many on the same machine. They send at a fixed rate, whatever the responses.
 *
 * The calls are raw and typed. The checks cover the p99 of accepted calls, the type of the refusals, sessions, fairness
 * and the server's memory. `--bottleneck` is `writes`, `reads` or `cpu`. `--factor` changes the load.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { parseArgs } from "node:util"
import { bottlenecks, type Flow, type LoadApi, type ServerApi, type Settings } from "./servers/overloadModel.ts"
import { withChildren } from "./support/children.ts"

const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "60" },
    capacity: { type: "string", default: "200" },
    factor: { type: "string", default: "10" },
    bottleneck: { type: "string", default: "writes" }
  }
})
const bottleneck = bottlenecks.find((name) => name === values.bottleneck)
if (bottleneck === undefined) throw new Error(`--bottleneck is one of ${bottlenecks.join(", ")}`)
const [seconds, capacity, factor] = [Number(values.seconds), Number(values.capacity), Number(values.factor)]

const maxP99Millis = 2000
/** Of the heap after a garbage collection, from the second quarter of the run to the last. */
const maxGrowthMiB = 8

const half = (capacity * factor) / 2
/** Only typed calls run on the server's processor. */
const first = bottleneck === "cpu" ? "typed" : "raw"
const flows: ReadonlyArray<Flow> = [
  { user: "flood-1", protocol: first, connections: 4, perSecond: half },
  { user: "flood-2", protocol: "typed", connections: 4, perSecond: half },
  { user: "modest", protocol: "typed", connections: 1, perSecond: capacity / 50 },
  { user: "administrator", protocol: first, connections: 1, perSecond: capacity / 50 }
]

const directory = mkdtempSync(join(tmpdir(), "weft-overload-"))
const settings: Settings = { path: join(directory, "store.weft"), capacity, bottleneck }
const child = (name: string) => ({ program: join(import.meta.dirname, "servers", name), settings, count: 1 })

const measure = withChildren<ServerApi, boolean>(child("overloadServerChild.ts"), ([server]) =>
  withChildren<LoadApi, boolean>(child("overloadClientChild.ts"), async ([clients]) => {
    const running = clients!.call("run", await server!.call("ports"), flows, seconds)
    const memory = []
    for (let quarter = 0; quarter < 4; quarter++) {
      await sleep(seconds * 250)
      memory.push(await server!.call("memory"))
    }
    const { keptLocks, results } = await running
    console.table(results.map(({ ends, ...rest }) => ({ ...rest, ...ends })))
    console.table(memory)
    const checks = {
      [`accepted calls have a p99 below ${maxP99Millis} ms`]: results.every(({ p99 }) => p99 < maxP99Millis),
      "the rest is refused with Overloaded": results.every(
        ({ ends, offered }) => ends["accepted"]! + (ends["Overloaded"] ?? 0) === offered
      ),
      "the server works at 80% of its capacity or more":
        results.reduce((sum, { ends }) => sum + ends["accepted"]!, 0) >= 0.8 * Math.min(1, factor) * capacity * seconds,
      "the modest user and the administrator are never refused": results
        .slice(2)
        .every(({ ends, offered }) => ends["accepted"] === offered),
      "the flooding clients keep their sessions": keptLocks,
      "the server's memory is flat": memory[3]!.heapMiB - memory[1]!.heapMiB < maxGrowthMiB
    }
    for (const [check, holds] of Object.entries(checks)) console.log(`${holds ? "ok    " : "FAILS "}${check}`)
    return Object.values(checks).every(Boolean)
  })
)
process.exitCode = (await measure.finally(() => rmSync(directory, { recursive: true }))) ? 0 : 1
