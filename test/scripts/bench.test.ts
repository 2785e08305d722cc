/**
 * Tests the calculations and reports of the benchmarks, and that every benchmark loads. A workload measures Weft
 * (`ours`) and a `peer` system. Their speed ratio must reach the `floor`, while a `goal` is only reported.
 */
import { readFileSync } from "node:fs"
import { assert, describe, it } from "@effect/vitest"
import { latencies, median, percentile, type Subject, type Workload } from "../../bench/lib.ts"
import { changeLine, collect, passes, table, type Repetition } from "../../bench/report.ts"
import { checkConsistency } from "../../bench/applications/ordersModel.ts"
import { benchmarks } from "../../bench/benchmarks.ts"
import { chartOf } from "../../bench/chart.ts"
import { documentsOf, merge, readLines, withSummary } from "../../bench/latest.ts"
import { type Published, published, readmeRows } from "../../bench/published.ts"

const subject: Subject = { name: "s", run: () => Promise.resolve({ value: 0 }) }
const run = { seconds: 1, load: 0, cores: 2 }
const workload = (more: Partial<Workload>): Workload => ({ name: "w", unit: "perSecond", ours: subject, ...more })
const rep = (ours: number, peer: number): Repetition => ({ ours: { value: ours }, peer: { value: peer } })

describe("bench", () => {
  it("median handles odd and even counts, and percentile sorts numerically", () => {
    assert.strictEqual(median([10, 9, 100]), 10)
    assert.strictEqual(median([1, 2, 3, 100]), 2.5)
    assert.strictEqual(percentile([10, 9, 100], 0.5), 10)
    assert.strictEqual(latencies([0.001, 0.002, 0.003]).value, 2)
  })

  it("ratios are taken within a repetition, not of the medians", () => {
    const result = collect("r", workload({ peer: subject }), [rep(10, 1), rep(1, 1), rep(100, 100)], run)
    assert.deepStrictEqual(result.ratioPeer, { median: 1, min: 1, max: 10 })
    assert.deepStrictEqual(result.ours, { median: 10, min: 1, max: 100 })
    assert.isNull(result.ratioLimit)
  })

  it("a ratio above 1 means that ours is faster, for latencies too", () => {
    const result = collect("r", workload({ unit: "micros", peer: subject }), [rep(2, 10)], run)
    assert.strictEqual(result.ratioPeer?.median, 5)
  })

  it("a benchmark fails if it misses its floor, or a bound on attempts or another figure", () => {
    const measured: Repetition = { ours: { value: 10, attempts: 1.5, details: { fairness: 0.4 } }, peer: { value: 10 } }
    const with_ = (more: Partial<Workload>) =>
      passes(collect("r", workload({ peer: subject, ...more }), [measured], run))
    assert.isTrue(with_({ floor: 1 }))
    assert.isFalse(with_({ floor: 1.1 }))
    assert.isTrue(with_({ bounds: [{ of: "attempts", max: 1.5 }] }))
    assert.isFalse(with_({ bounds: [{ of: "attempts", max: 1.2 }] }))
    assert.isFalse(with_({ bounds: [{ of: "fairness", min: 0.5 }] }))
    assert.isFalse(with_({ bounds: [{ of: "nothing", max: 1 }] }), "a figure that was not measured")
  })

  it("the table names what was missed", () => {
    const missed = workload({ peer: subject, floor: 2 })
    assert.match(table(collect("r", missed, [rep(1, 1)], run)), /MISSED +speed over the peer: 1\.00, floor 2/)
  })

  it("a goal that is not reached is reported, and fails nothing", () => {
    const result = (goal: number) => collect("r", workload({ peer: subject, goal }), [rep(1, 1)], run)
    assert.match(table(result(1)), /goal +1\.00x, reached/)
    assert.match(table(result(2)), /goal +2\.00x, not reached/)
    assert.isTrue(passes(result(2)))
  })

  it("a ratio that has fallen by more than a fifth is marked", () => {
    const result = (ours: number) => collect("r", workload({ peer: subject }), [rep(ours, 10)], run)
    const last = { ...result(20), measured: "2026-12-24" }
    assert.match(changeLine(result(17), last), /before +2\.00x on 2026-12-24, now 85 % of that/)
    assert.match(changeLine(result(15), last), /FALLEN +2\.00x on 2026-12-24, now 75 % of that/)
    assert.strictEqual(changeLine(result(15), undefined), "")
  })

  const lineOf = ({ benchmark, workload: name }: Published, ...ours: Array<number>) => {
    const reps = ours.map((each) => rep(each, 10))
    return { ...collect(benchmark, workload({ name, peer: subject }), reps, run), measured: "2026-12-24" }
  }

  it("withSummary gives each row one figure, the median rate over the peer's, and omits a row without a result", () => {
    const row = { work: "work", store: "store", peer: "peer", benchmark: "r", workload: "w" }
    const rows = [row, { ...row, work: "unmeasured", workload: "other" }]
    const shown = (...ours: Array<number>) =>
      withSummary("<!-- speed -->\n\n\n\n<!-- speed -->", rows, [lineOf(row, ...ours)])
    assert.include(shown(10, 15, 17), "| work | store | peer | 1.5x |\n\nMeasured on 2026-12-24")
    assert.include(shown(2, 5, 6), "| peer | 0.50x |")
    assert.include(shown(1234), "| peer | 120x |")
  })

  it("only the newest results of published workloads are kept", () => {
    const [first, second] = [published[0]!, published[1]!]
    const [stale, kept, fresh] = [lineOf(first, 1), lineOf(second, 2), lineOf(first, 3)]
    const other = lineOf({ ...first, workload: "unpublished" }, 4)
    assert.sameMembers([...merge([stale, kept, other], [fresh, other])], [fresh, kept])
  })

  it("the chart draws half the rate as far to the left as twice the rate to the right, the best first", () => {
    const bar = (label: string, median: number) => ({ label, peer: "p", ratio: { median, min: median, max: median } })
    const svg = chartOf([bar("a < b & c", 0.5), bar("best", 4), bar("twice", 2)])
    const bars = svg.matchAll(/M(\d+),\d+ (\d+),\d+" stroke="[^"]+" stroke-width="14"/g)
    const [best, twice, half] = Array.from(bars, ([, from, to]) => Number(to) - Number(from))
    assert.isAbove(twice!, 0)
    assert.closeTo(best!, 2 * twice!, 1)
    assert.closeTo(half!, -twice!, 1)
    assert.include(svg, ">a &lt; b &amp; c<")
  })

  it("the README, its chart and the page of results show the kept results, which are all the published ones", () => {
    assert.lengthOf(merge(readLines(), []), published.length)
    for (const [path, text] of documentsOf(merge(readLines(), []))) assert.strictEqual(readFileSync(path, "utf8"), text)
  })

  it("the README has the best and the worst of the published results", () => {
    const sorted = readLines().toSorted((a, b) => a.ratioPeer!.median - b.ratioPeer!.median)
    for (const { benchmark, workload } of [sorted[0]!, sorted.at(-1)!])
      assert.isTrue(
        readmeRows.some((row) => row.benchmark === benchmark && row.workload === workload),
        workload
      )
  })

  it("each published workload exists, and is a rate beside a peer", async () => {
    for (const { benchmark, workload } of published) {
      const found = (await benchmarks[benchmark]!.load()).find(({ name }) => name === workload)
      assert.isDefined(found?.peer, workload)
      assert.strictEqual(found?.unit, "perSecond", workload)
    }
  })

  it("the table shows the peer's counts beside ours", () => {
    const measure = (attempts: number, roundTrips: number) => ({ value: 1, attempts, details: { roundTrips } })
    const text = table(collect("r", workload({ peer: subject }), [{ ours: measure(1, 2), peer: measure(3, 6) }], run))
    assert.match(text, /attempts +1\.00 .*\[peer: 3\.00]/)
    assert.match(text, /roundTrips +2\.00 .*\[peer: 6\.00]/)
  })

  it("checkConsistency throws if tables disagree, or an acknowledged payment is missing", () => {
    const totals = { money: [5, 5], orders: [2, 2], lines: [9, 9] }
    const first = { money: 3, orders: 1 }
    checkConsistency(totals, [first, { money: 2, orders: 1 }])
    assert.throws(() => checkConsistency(totals, [first, { money: 4, orders: 1 }]), /money differ: 5, 5, 7/)
    assert.throws(() => checkConsistency({ ...totals, lines: [9, 8] }, [{ money: 5, orders: 2 }]), /lines differ/)
  })

  for (const [name, { load }] of Object.entries(benchmarks)) {
    it(`${name} loads, and each workload has a name of its own`, async () => {
      const workloads = await load()
      assert.isNotEmpty(workloads)
      assert.strictEqual(new Set(workloads.map(({ name }) => name)).size, workloads.length)
    })
  }
})
