/**
 * What a process pays for the work of others. One process commits 5,000 values of 500 bytes a second to a map. A live
 * query waits for a key of another map, and a worker for a job. The figure is the CPU time of each in a second, against
 * its time in the quiet store. Both must still wake at the end.
 */
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { until } from "../../packages/backends/test/services/kit.ts"
import { type Measure, median, type Parts, warmUp, type Workload } from "../lib.ts"
import { type Child, withChildren } from "../support/children.ts"
import { type Counts, growth, now } from "../support/counts.ts"
import { onSystem, type WeftSystem } from "../support/systems.ts"
import type { Api } from "./bystandersChild.ts"

const program = join(import.meta.dirname, "bystandersChild.ts")
const roles = ["a live query", "an idle worker"] as const

/** V8 collects the garbage of an idle process once, which costs more than seconds of waiting. A median ignores that. */
const SAMPLES = 3

const scenario = async (children: ReadonlyArray<Child<Api>>, seconds: number, scale: number): Promise<Parts> => {
  const [writer, bystanders] = [children[0]!, children.slice(1)]
  const counts = () => Promise.all(children.map((child) => child.call("counts")))
  const parts: Record<string, Measure> = {}
  /** What each process has counted in a second. */
  const sample = async (): Promise<ReadonlyArray<Counts>> => {
    const [before, start] = [await counts(), now()]
    await sleep((seconds * 3000) / SAMPLES)
    return (await counts()).map((each, i) => growth(before[i]!, each, (now() - start) / 1000))
  }
  const measure = async (state: "quiet" | "busy"): Promise<void> => {
    await sleep(warmUp(seconds) * scale * 500)
    const samples: Array<ReadonlyArray<Counts>> = []
    while (samples.length < SAMPLES) samples.push(await sample())
    const usual = (child: number, count: string) => median(samples.map((each) => each[child]![count]!))
    const commitsPerSecond = usual(0, "commits")
    for (const [i, role] of roles.entries()) {
      const details = { commitsPerSecond, receivedBytes: usual(i + 1, "receivedBytes") / commitsPerSecond }
      parts[`${role}, ${state}`] = { value: usual(i + 1, "cpuMicros"), ...(state === "busy" && { details }) }
    }
  }
  // The writer goes first, because the first use of a collection records its Schema, and that concerns all processes.
  await writer.call("writeOnce")
  await Promise.all(bystanders.map((child, i) => child.call("wait", roles[i]!)))
  await measure("quiet")
  await writer.call("write", 5000)
  await measure("busy")
  await writer.call("wake")
  for (const child of bystanders) await until("a wake-up", async () => (await child.call("isAwake")) || undefined)
  return parts
}

const on = (system: WeftSystem): ReadonlyArray<Workload> => {
  const run = (seconds: number, scale: number) =>
    onSystem({ system, appendfsync: "everysec" }, ({ address }) =>
      withChildren<Api, Parts>({ program, settings: address, count: 1 + roles.length }, (children) =>
        scenario(children, seconds, scale)
      )
    )
  return roles.map((role) => ({
    name: `${system}, CPU time of ${role} in a second, against a quiet store`,
    unit: "micros",
    ours: { name: "beside a writer", run, part: `${role}, busy` },
    peer: { name: "in a quiet store", run, part: `${role}, quiet` },
    goal: 0.5,
    bounds: [{ of: "receivedBytes", max: 5 }]
  }))
}

export const workloads: ReadonlyArray<Workload> = (["Redis", "Weft on PostgreSQL", "served"] as const).flatMap(on)
