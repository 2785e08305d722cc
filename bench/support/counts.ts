/** Counters that only grow, such as round trips or CPU time, and arithmetic on them. Loads nothing of Effect. */
import { readdirSync, readFileSync } from "node:fs"
import { GCProfiler, getHeapStatistics } from "node:v8"

export type Counts = Readonly<Record<string, number>>

/** Milliseconds on a clock that all processes of this machine share. */
export const now = (): number => Number(process.hrtime.bigint()) / 1e6

/** Adds the counters of the same name. */
export const sum = (all: ReadonlyArray<Counts>): Counts => {
  const totals: Record<string, number> = {}
  for (const [name, count] of all.flatMap((counts) => Object.entries(counts)))
    totals[name] = (totals[name] ?? 0) + count
  return totals
}

/** Asks several sources at the same time, and adds their counters. */
export const together =
  (...sources: ReadonlyArray<() => Promise<Counts>>) =>
  async (): Promise<Counts> =>
    sum(await Promise.all(sources.map((counts) => counts())))

/** Returns how much each counter has grown, divided by a number of operations. */
export const growth = (before: Counts, after: Counts, operations = 1): Counts =>
  Object.fromEntries(Object.entries(after).map(([name, count]) => [name, (count - (before[name] ?? 0)) / operations]))

/** CPU time of all threads of this process. */
export const ownCpuMicros = (): number => {
  const { system, user } = process.cpuUsage()
  return system + user
}

/** Starts to count the bytes that this thread allocates on V8's heap, garbage included. The result ends the count. */
export const countAllocations = (): (() => number) => {
  const collections = new GCProfiler()
  collections.start()
  const before = getHeapStatistics().used_heap_size
  return () => {
    let bytes = getHeapStatistics().used_heap_size - before
    for (const { afterGC, beforeGC } of collections.stop().statistics)
      bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
    return bytes
  }
}

/** The fields of `/proc/PID/stat` after the program's name. A process that has ended has none. */
const statOf = (pid: number | string): ReadonlyArray<number> => {
  try {
    return readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)!.split(" ").map(Number)
  } catch {
    return []
  }
}

/** User and system time of a process and of its ended children. `/proc` counts in hundredths of a second. */
const microsIn = (stat: ReadonlyArray<number>): number => stat.slice(11, 15).reduce((a, b) => a + b, 0) * 10_000

/** CPU time of another process and its children. PostgreSQL has a child for each connection. Linux only. */
export const cpuMicrosOf = (pid: number): number =>
  readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .map(statOf)
    .filter(([, parent]) => parent === pid)
    .reduce((micros, stat) => micros + microsIn(stat), microsIn(statOf(pid)))

/** The most memory that this process has had. Not `maxRSS`, which begins at the size of the parent. */
export const peakMegabytes = (): number =>
  Number(/VmHWM:\s+(\d+)/.exec(readFileSync("/proc/self/status", "utf8"))![1]) / 1024
