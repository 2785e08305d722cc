/**
 * Compares a read set of any size with one version of the store.
 *
 * An attempt that has lost its snapshot uses this to continue at a newer version (`reads/PastReader.ts`). Its read set
 * may be too large for one request, so the comparison splits it.
 */
import * as Effect from "effect/Effect"
import { isTooLarge } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { ReadReply } from "../../core/commits/Commit.ts"
import type { Journal, JournalEntry, RangeRead } from "../../core/commits/Journal.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import { isSame, isSameCell } from "../../core/commits/sameReads.ts"

/** The maximum number of keys and entries in one request, unless a single range has more. */
const maxRequestCells = 16_384

type Read = JournalEntry | RangeRead

const isRange = (read: Read): read is RangeRead => "entries" in read

/** `read` must serve all its calls at the same version. It is called at least once, and never concurrently. */
export const areUnchanged = (
  journal: Journal,
  read: (reads: Reads) => Effect.Effect<ReadReply, StoreError>
): Effect.Effect<boolean, StoreError> => {
  const inHalves = (reads: ReadonlyArray<Read>) => {
    const middle = Math.ceil(reads.length / 2)
    return Effect.flatMap(compare(reads.slice(0, middle)), (isFirstSame) =>
      isFirstSame ? compare(reads.slice(middle)) : Effect.succeed(false)
    )
  }
  const compare = (reads: ReadonlyArray<Read>): Effect.Effect<boolean, StoreError> => {
    const ranges = reads.filter(isRange)
    const entries = reads.filter((each): each is JournalEntry => !isRange(each))
    const cells = ranges.reduce((sum, range) => sum + range.entries.length, reads.length)
    if (reads.length > 1 && cells > maxRequestCells) return inHalves(reads)
    const request = {
      keys: entries.map(({ key }) => key),
      ranges: ranges.map((range) => ({ start: range.start, end: range.end, limit: range.entries.length + 1 }))
    }
    return Effect.matchEffect(read(request), {
      onSuccess: (reply) =>
        Effect.succeed(
          entries.every(({ base }, i) => isSameCell(reply.cells[i], base)) &&
            ranges.every((range, i) => isSame(reply.ranges[i]!, range))
        ),
      onFailure: (error) => {
        if (!isTooLarge(error)) return Effect.fail(error)
        // The store has served each of these reads before. If a single read is too large now, its data has changed.
        return reads.length > 1 ? inHalves(reads) : Effect.succeed(false)
      }
    })
  }
  return compare([...journal.reads(), ...(journal.ranges ?? [])])
}
