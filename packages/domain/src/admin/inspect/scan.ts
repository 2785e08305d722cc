/** Reads many cells to count or summarize them, at a bounded cost. The reads stay out of the read set. */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { successor } from "../../core/keys/Key.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { maxPageBytes } from "../../stm/operations/pagesByBytes.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import { Store } from "../../stm/store/Store.ts"

export interface Scanned<A> {
  readonly found: ReadonlyArray<A>
  /** Whether the range has cells that were not read. */
  readonly hasMore: boolean
}

/** A check for problems reads this many dead jobs or dead letters of a collection. */
export const maxDead = 20_000

/** The first page is short, because the size of the cells is not known yet. */
const pageCells = { first: 64, max: 4_096 }

/** A scan ends early if its cells are larger than this on average. */
const bytesPerCell = 2_048

/** Returns what `summarize` makes of the first cells of a range. Each page is read by itself, so this is no snapshot. */
export const scan = Effect.fnUntraced(function* <A>(
  { limit: maxCells, ...range }: Range & { readonly limit: number },
  summarize: (item: Item, tx: TxView) => A
): Effect.fn.Return<Scanned<A>, StoreError, Store> {
  const found: Array<A> = []
  for (let [rest, wanted, bytes] = [range, pageCells.first, 0]; ;) {
    const page = yield* inSmallSteps(Math.min(wanted, maxCells - found.length), (limit) =>
      Operation.make(Store, "inspect.scan", (tx) => {
        const all = tx.peek({ ...rest, limit: limit + 1 })
        const items = all.slice(0, limit)
        return { items, summaries: items.map((item) => summarize(item, tx)), hasMore: all.length > limit }
      })
    )
    const pageBytes = page.items.reduce((sum, { value }) => sum + value.size, 1)
    found.push(...page.summaries)
    bytes += pageBytes
    if (!page.hasMore || found.length === maxCells || bytes >= maxCells * bytesPerCell)
      return { found, hasMore: page.hasMore }
    const last = page.items.at(-1)!.key
    rest = range.reverse === true ? { ...rest, end: last } : { ...rest, start: successor(last) }
    wanted = Math.min(8 * wanted, pageCells.max, Math.ceil((page.items.length * maxPageBytes) / pageBytes))
  }
})
