/**
 * Lists and removes, for operator tools, the jobs that SQL has added and that are in no queue yet
 * (`core/InboxCells.ts`). It reads the store directly, because a transaction would conflict with each new row.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { type Key, keysWithin, successor } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { deleteRow, type Row, rowOf } from "../../work/jobs/operations/inboxRows.ts"
import { Store } from "../../stm/store/Store.ts"
import * as Operation from "../../stm/operations/Operation.ts"

type Read<A> = Effect.Effect<A, StoreError, Store>

export type { Row }

/** The maximum number of queues that `queues` returns. Each costs a round trip. */
export const maxQueues = 200

/** The maximum number of rows that `remove` reads at a time. */
const pageRows = 200

const read = (range: Range): Read<ReadonlyArray<Entry>> =>
  Effect.flatMap(Store, ({ engine }) =>
    Effect.map(engine.backend.read({ keys: [], ranges: [range] }), ({ ranges }) => ranges[0]!)
  )

/** Returns up to `max` of the names that follow `prefix` in the keys of the store. Each costs a round trip. */
export const namesBelow = Effect.fnUntraced(function* (prefix: Key, max: number) {
  const all = keysWithin(prefix)
  const names: Array<string> = []
  for (let [start, readCount] = [all.start, 0]; readCount < max; readCount++) {
    const [first] = yield* read({ start, end: all.end, limit: 1 })
    if (first === undefined) break
    const name = Result.getOrUndefined(Result.try(() => decodePart(first.key, prefix.length).part))
    if (typeof name === "string") names.push(name)
    start = typeof name === "string" ? keysWithin(prefix + encodePart(name)).end : successor(first.key)
  }
  return names
})

/** The names of the queues that have rows. Only an administrator may ask. */
export const queues: Read<ReadonlyArray<string>> = namesBelow(InboxCells.all.start, maxQueues)

/** The first rows of a queue. Without a `state`, the rows that the queue has refused come first. */
export const list = (queue: string, limit: number, state?: InboxCells.State): Read<ReadonlyArray<Row>> =>
  Effect.map(read({ ...InboxCells.rangeOf(queue, state), limit }), (entries) =>
    entries.map(({ cell }) => rowOf(cell.value))
  )

/** Deletes the rows of a queue, or only those of a state or with an id. Returns how many. */
export const remove = Effect.fnUntraced(function* (
  queue: string,
  { id, state }: { readonly id?: string | undefined; readonly state?: InboxCells.State | undefined }
): Effect.fn.Return<number, StoreError, Store> {
  const range = InboxCells.rangeOf(queue, state)
  // SQL may keep adding rows. The removal stops at the row that is the last one now, or it might never end.
  const [last] = yield* read({ ...range, limit: 1, reverse: true })
  let removed = 0
  for (let start: Key | undefined = last && range.start; start !== undefined;) {
    const page: ReadonlyArray<Entry> = yield* read({ start, end: successor(last!.key), limit: pageRows })
    const ids = new Map(page.map(({ cell, key }) => [key, rowOf(cell.value).id]))
    const keys = [...ids.keys()].filter((key) => id === undefined || ids.get(key) === id)
    removed += yield* Operation.make(Store, "inbox.remove", (tx) => {
      tx.prefetch(keys, [])
      // A worker may have relayed a row meanwhile.
      const present = keys.filter((key) => tx.get(key) !== undefined)
      for (const key of present) deleteRow(tx, queue, key, ids.get(key)!)
      return present.length
    })
    start = page.length < pageRows ? undefined : successor(page.at(-1)!.key)
  }
  return removed
})
