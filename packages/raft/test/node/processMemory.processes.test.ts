/** Tests how a Raft node measures its memory and finds its limits, in real processes. */
import { execFileSync } from "node:child_process"
import { join } from "node:path"
import { getHeapStatistics } from "node:v8"
import { expect, it } from "vitest"
import { containerLimit, oldGenerationLimit } from "../../src/node/processMemory.ts"

const node = (flags: string, args: ReadonlyArray<string>, options = "") =>
  execFileSync(process.execPath, [...flags.split(" ").filter(Boolean), ...args], {
    encoding: "utf8",
    env: { ...process.env, NODE_OPTIONS: options }
  })

const source = JSON.stringify(join(import.meta.dirname, "../../src/node/processMemory.ts"))
const printLimit = `import(${source}).then((memory) => console.log(String(memory.oldGenerationLimit() / 2 ** 20)))`

it("the limit of the old generation excludes the young one, whether set by flags, NODE_OPTIONS or a Worker", () => {
  expect(oldGenerationLimit()).toBeLessThan(getHeapStatistics().heap_size_limit)
  const limitWith = (flags: string, options?: string) => Number(node(flags, ["-e", printLimit], options))
  expect(limitWith("", "--max_old_space_size=80")).toBe(80)
  expect(limitWith("--max-old-space-size=90", "--max-old-space-size=80")).toBe(90)
  expect(limitWith("--max-heap-size=200 --max-semi-space-size=16")).toBe(200 - 3 * 16)
  const inWorker = `new worker_threads.Worker(process.argv[1], { eval: true, resourceLimits: { maxOldGenerationSizeMb: 70 } })`
  expect(Number(node("", ["-e", inWorker, printLimit]))).toBe(70)
})

it("a node warns of live data and of resident memory, but not of garbage", () => {
  const worker = join(import.meta.dirname, "processMemoryWorker.ts")
  const heap = "--max-old-space-size=100 --min-semi-space-size=64"
  // Above 80% of the limit, V8 would abort if collections take most of the time, as they do on a busy machine.
  const printed = node(`--expose-gc ${heap} --no-detect-ineffective-gcs-near-heap-limit`, [worker]).trim()
  expect(printed).toMatch(/WARN.* of live data on a heap of 100 MB[^]*WARN.* of its container's/)
  const { garbage, left, live, used } = JSON.parse(printed.split("\n").at(-1)!)
  expect(left).toEqual([])
  expect(live).toBeGreaterThan(0.8)
  expect(garbage).toBeLessThan(used - 0.2)
})

it("containerLimit is Infinity for an unlimited container, in cgroups v1 and v2", () => {
  expect([0, 2 ** 63 - 4096, 2 ** 64, 2 ** 31].map(containerLimit)).toEqual([Infinity, Infinity, Infinity, 2 ** 31])
})
