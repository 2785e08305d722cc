/** Notices the processes that write to a source of `copyFrom`, by following its change stream. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Change } from "../../core/commits/Commit.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import type { Key } from "../../core/keys/Key.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { shared } from "../../core/SystemKeys.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { runIn } from "../marker.ts"

const stopped = (why: string): StoreError =>
  invalidInput(`${why}. The new partitions stay closed. Stop all processes that use the source, and run the copy again`)

/** Returns the name by which `leave` knows a cell. Weft's other cells have none, and are not copied. */
const nameOf = (key: Key): unknown => {
  if (key.startsWith(shared.latches)) return "weft.latches"
  return key.startsWith(shared.barriers) ? "weft.barriers" : decodePart(key, 0).part
}

/** SQL adds jobs without a commit, also to a queue that no process has opened. So no change stream reports them. */
const refuseInboxes = (tx: TxView, leave: ReadonlyArray<string>): void => {
  for (let { start } = InboxCells.all; ;) {
    const [row] = tx.range({ start, end: InboxCells.all.end, limit: 1 })
    if (row === undefined) return
    const queue = decodePart(row.key, InboxCells.all.start.length).part as string
    if (!leave.includes(queue))
      throw invalidInput(
        `SQL has added jobs to ${JSON.stringify(queue)} in the source. The new partitions stay closed. Let these jobs end, or name the queue in \`leave\`, and run the copy again`
      )
    start = InboxCells.cellsOf(queue).end
  }
}

/** Returns an effect that fails if another process has changed a collection since this call, other than those in `leave`. */
export const watchWriters = Effect.fnUntraced(function* (store: StoreShape, leave: ReadonlyArray<string>) {
  const { engine } = store
  const present = Effect.map(engine.backend.read({ keys: [], ranges: [] }), ({ version }) => version)
  // The copy's own store may evict entries, or clean up after dead processes. That of a running Layer serves a program.
  const ownClient = engine.partition === undefined ? engine.clientId : undefined
  let checked = yield* present
  let last = Infinity
  const check = (change: Change): Effect.Effect<void, StoreError> => {
    if (change._tag === "Gap")
      return stopped("copyFrom has missed commits of the source, which is busy or has begun a new epoch")
    for (const { key } of change._tag === "Commit" && change.id.client !== ownClient ? change.changes : []) {
      const name = nameOf(key)
      if (typeof name === "string" && !leave.includes(name))
        return stopped(`A process has written to ${JSON.stringify(name)} in the source during copyFrom`)
    }
    checked = change.version
    return Effect.void
  }
  const follower = yield* engine.patient.changes({ from: checked, values: false, progress: true }).pipe(
    Stream.tap(check),
    Stream.takeUntil((change) => change._tag !== "Gap" && change.version >= last),
    Stream.runDrain,
    Effect.forkScoped({ startImmediately: true })
  )
  return Effect.gen(function* () {
    yield* runIn(store, (tx) => refuseInboxes(tx, leave))
    last = yield* present
    if (checked < last) yield* Fiber.join(follower)
  })
})
