/**
 * A dry run of the build (backfill) of an index or a total. It finds the violations that the build would meet, and
 * writes nothing. A violation is a duplicate of a unique key, a sum that overflows, or an entry that can't be indexed.
 * `indexProblems.ts` calls this for `Migrations.check`.
 *
 * Like the build, it reads the map in *runs*: as many entries as fit into memory (`indexPass.ts`). Duplicates and
 * overflows involve entries of different runs, and the keys of a large map don't fit into memory. So the first pass
 * keeps only hashes and one sum. If these show that there may be a violation, a second pass finds the entries.
 */
import * as Effect from "effect/Effect"
import * as Iterable from "effect/Iterable"
import type { Key } from "../../../../core/keys/Key.ts"
import { murmur3 } from "../../../../core/keys/murmur3.ts"
import { formatEntry, type IndexCells } from "../stored/IndexCells.ts"
import { violationsAmong } from "../builds/indexEntries.ts"
import { type Indexes, inBatches, type Pace, readRun, postingsPerStep } from "../builds/indexPass.ts"
import { hashOf } from "./staleCells.ts"
import { amountsInPosting } from "../stored/TotalCells.ts"

type Index = IndexCells<any, any>

/** The maximum number of violations that a check lists for one index. */
export const maxListedViolations = 10

/**
 * A hash of 52 bits. With that many, a million different keys almost never collide and cause a needless second pass.
 */
const longHashOf = (cell: Key): number => (murmur3(cell) >>> 0) * 2 ** 20 + (hashOf(cell) >>> 12)

/** What the passes find for one index or total. */
class Findings {
  readonly violations = new Set<string>()
  private readonly index: Index
  /** The hash of each unique key, in 8 bytes. */
  private readonly hashes: Array<number> = []
  /** For each hash that occurs more than once, the keys of its entries, without the map's prefix. */
  readonly sharers = new Map<number, Array<Key>>()
  /**
   * The sum of all amounts of a total, without their signs. If even this is a safe integer, no sum of a key overflows.
   */
  private absoluteSum = 0
  private readonly sums = new Map<Key, number>()

  constructor(index: Index) {
    this.index = index
  }

  /** Handles a posting (an index key with its entry's key) in the first pass. */
  summarize(posting: Key): void {
    const index = this.index
    if (index.kind === "total") for (const [, amount] of amountsInPosting(posting)) this.absoluteSum += Math.abs(amount)
    else if (index.isUniqueCell(posting)) this.hashes.push(longHashOf(index.splitPosting(posting)[0]))
  }

  /** Ends the first pass. Returns whether the second one is needed. */
  findSuspects(): boolean {
    const sorted = Float64Array.from(this.hashes).sort()
    for (let i = 1; i < sorted.length; i++) if (sorted[i] === sorted[i - 1]) this.sharers.set(sorted[i]!, [])
    return this.sharers.size > 0 || !Number.isSafeInteger(this.absoluteSum)
  }

  /** Handles a posting in the second pass. */
  examine(posting: Key): void {
    const index = this.index
    if (index.kind === "index") {
      const [cell, entrySuffix] = index.splitPosting(posting)
      return void this.sharers.get(longHashOf(cell))?.push(entrySuffix)
    }
    for (const [key, amount] of amountsInPosting(posting)) this.sums.set(key, (this.sums.get(key) ?? 0) + amount)
  }

  /** Ends the second pass. */
  findOverflows(): void {
    for (const [key, sum] of this.sums) {
      if (Number.isSafeInteger(sum)) continue
      this.violations.add(
        `Reads of the ${this.index.label} fail, because its sum for ${formatEntry(key)} is not a safe integer. Correct or remove entries of that key, or let \`sum\` use a larger unit and raise \`version\``
      )
    }
  }
}

/** Looks for the violations of some indexes among about `maxEntries` entries. */
export const dryBuild = Effect.fnUntraced(function* (
  map: Indexes,
  indexes: ReadonlyArray<Index>,
  { maxEntries, pace }: { readonly maxEntries: number; readonly pace: Pace }
) {
  const found = new Map(indexes.map((index) => [index, new Findings(index)]))
  // Entries change during a pass, and may have expired. So a transaction reads each suspect again before it counts as a
  // violation.
  const confirmSuspects = (index: Index, suspects: Iterable<Key>) => {
    const { violations } = found.get(index)!
    return inBatches(map, violations.size < maxListedViolations ? suspects : [], pace, (tx, some) => {
      for (const violation of violationsAmong(index, tx, some)) violations.add(violation)
      return violations.size < maxListedViolations
    })
  }
  const pass = Effect.fnUntraced(function* (unfinished: ReadonlyArray<Index>, visit: "summarize" | "examine") {
    for (let [after, count, hasMore] = ["", 0, unfinished.length > 0]; hasMore && count < maxEntries;) {
      const run = yield* readRun(map, unfinished, after, maxEntries - count, pace)
      for (const { failed, index, postings } of run.expected) {
        const findings = found.get(index)!
        for (const some of Iterable.chunksOf(postings, postingsPerStep))
          yield* pace(Effect.sync(() => some.forEach((posting) => findings[visit](posting))))
        yield* confirmSuspects(index, failed)
      }
      after = run.last
      count += run.count
      hasMore = run.hasMore
    }
  })
  yield* pass(indexes, "summarize")
  const suspectIndexes = indexes.filter((index) => found.get(index)!.findSuspects())
  yield* pass(suspectIndexes, "examine")
  for (const [index, findings] of found) {
    findings.findOverflows()
    for (const entries of findings.sharers.values()) yield* confirmSuspects(index, entries)
  }
  return found
})
