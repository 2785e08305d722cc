/**
 * Measures how much memory this process uses, and how much it may use. `nearLimits.ts` warns when the two get close.
 *
 * The heap's present size says little, because V8 lets garbage fill it almost to its limit. So the live data is what the
 * last full garbage collection has left. `GCProfiler` records that at the end of each collection. Nothing here forces
 * one, because on a large heap that pause would cause an election.
 */
import { totalmem } from "node:os"
import * as v8 from "node:v8"
import { resourceLimits } from "node:worker_threads"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"

export interface Usage {
  readonly usedBytes: number
  /** `Infinity` if there is no limit. */
  readonly maxBytes: number
}

export interface ProcessMemory {
  /** The live data, and the limit of the old generation. */
  readonly heap: Usage
  /** The resident memory, and the limit of the container. */
  readonly resident: Usage
}

const megabyte = 1024 ** 2

/** Without a limit, Node reports 0 or a number beyond any machine's memory, depending on the version of cgroups. */
export const containerLimit = (constrainedBytes: number): number =>
  constrainedBytes > 0 && Number.isSafeInteger(constrainedBytes) ? constrainedBytes : Infinity

/**
 * Returns the size in bytes at which the old generation is full, and the process aborts. V8 reports only its sum with
 * the young generation, which may be the larger part: with `--max-old-space-size=80`, `heap_size_limit` is 272 MB.
 */
export const oldGenerationLimit = (): number => {
  const heapBytes = v8.getHeapStatistics().heap_size_limit
  const flags = [process.env["NODE_OPTIONS"], ...process.execArgv].join(" ").replaceAll("_", "-")
  const flag = (name: string) => Number([...flags.matchAll(new RegExp(`-${name}=([\\d.]+)`, "g"))].at(-1)?.[1] ?? 0)
  const machineBytes = Math.min(totalmem(), containerLimit(process.constrainedMemory()))
  const givenBytes =
    (flag("max-old-space-size-percentage") / 100) * machineBytes ||
    (flag("max-old-space-size") || (resourceLimits?.maxOldGenerationSizeMb ?? 0)) * megabyte
  // A program may have set `NODE_OPTIONS` after its start.
  if (givenBytes > 0 && givenBytes < heapBytes) return givenBytes
  // The young generation is three semi-spaces. By default, each has at most 1/32 of the old generation, and 64 MB. V8
  // rounds that up to a power of two. If it has chosen less, the result is up to a tenth too low.
  const semiSpace = flag("max-semi-space-size") || Math.min(64, heapBytes / megabyte / 35)
  return heapBytes - 3 * 2 ** Math.ceil(Math.log2(semiSpace)) * megabyte
}

/** Returns `undefined` on Bun and Deno, which have no such profiler. */
const startProfiler = (): v8.GCProfiler | undefined => {
  if ("Bun" in globalThis || "Deno" in globalThis) return undefined
  const profiler = new v8.GCProfiler()
  profiler.start()
  return profiler
}

/** Time between two measurements, in milliseconds. A small heap can fill its last fifth within a second. */
const intervalMillis = 250

/** Measures for all nodes of the process, because there may be one for each tenant. */
class Meter {
  users = 0
  private profiler = startProfiler()
  private readonly maxHeapBytes = oldGenerationLimit()
  private liveBytes = 0
  private last: ProcessMemory | undefined
  private dueMillis = 0

  read(): ProcessMemory {
    const now = performance.now()
    if (this.last !== undefined && now < this.dueMillis) return this.last
    this.dueMillis = now + intervalMillis
    const full = this.profiler?.stop().statistics.findLast(({ gcType }) => gcType === "MarkSweepCompact")
    this.profiler &&= startProfiler()
    this.liveBytes = full?.afterGC.heapStatistics.usedHeapSize ?? this.liveBytes
    return (this.last = {
      heap: { usedBytes: this.liveBytes, maxBytes: this.maxHeapBytes },
      resident: { usedBytes: process.memoryUsage.rss(), maxBytes: containerLimit(process.constrainedMemory()) }
    })
  }

  stop(): void {
    this.profiler?.stop()
    // A node that has stopped may still be asked for its limits.
    this.profiler = undefined
  }
}

let sharedMeter: Meter | undefined

/**
 * Measures until the scope ends. Call the result regularly, because the profiler's records pile up until then. It
 * returns the same object until there is a new measurement.
 */
export const measureMemory: Effect.Effect<() => ProcessMemory, never, Scope.Scope> = Effect.acquireRelease(
  Effect.sync(() => {
    sharedMeter ??= new Meter()
    sharedMeter.users++
    return sharedMeter
  }),
  (meter) =>
    Effect.sync(() => {
      if (--meter.users > 0) return
      meter.stop()
      sharedMeter = undefined
    })
).pipe(Effect.map((meter) => () => meter.read()))
