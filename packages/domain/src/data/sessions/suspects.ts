/**
 * Lets short-lived processes end dead sessions, even if none of them runs for a whole lease.
 *
 * A session is *suspect* if its last heartbeat is more than a lease away by the store's clock. That clock may have
 * jumped, so this only says that the session is worth watching. The session ends when its heartbeat has not changed for
 * a lease, by monotonic clocks. A process stores how long it has watched, and a later process adds to that time. Each
 * begins to count only after it has read the stored time, so no time counts twice.
 */
import * as Effect from "effect/Effect"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import { closeMillis } from "../../stm/client/DueWork.ts"
import type { StoreKey } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { remove } from "./afterSession.ts"

export interface Suspect {
  readonly sid: string
  readonly heartbeat: number
  readonly leaseMillis: number
  /** The age of the heartbeat by the store's clock. */
  readonly silentMillis: number
}

/** Time between two reads of a suspect's heartbeat, in milliseconds. */
export const checkMillis = 1_000

/**
 * The key of the time for which a suspect has been watched. That time is stored as a cleanup action that does nothing,
 * so it disappears with the session.
 */
const watchedKey = (sid: string): Key => Cells.cleanupPrefix(sid) + encodePart("watched")

/**
 * Records that a heartbeat has not changed for `millis`, unless another process has seen more. Returns the greater
 * time, or `undefined` if the heartbeat has changed, or the store has begun a new epoch.
 */
const noteUnchanged = (tx: TxView, { heartbeat, sid }: Suspect, epoch: number, millis: number): number | undefined => {
  const key = watchedKey(sid)
  tx.prefetch([Cells.heartbeatKey(sid), key], [])
  const [last, stored] = [tx.get(Cells.heartbeatKey(sid)), tx.get(key)]
  if (last === undefined || Cells.heartbeatOf(last) !== heartbeat || tx.epoch !== epoch) return undefined
  const prefix = `${epoch} ${heartbeat} `
  const { nonce = "" } = stored === undefined ? {} : (Cells.cleanupOf(stored) as Cells.Remove)
  const storedMillis = nonce.startsWith(prefix) ? Number(nonce.slice(prefix.length)) : 0
  if (storedMillis >= millis) return storedMillis
  tx.set(key, Cells.cleanupValue({ kind: "remove", keys: [], nonce: prefix + millis }))
  return millis
}

/**
 * Watches a suspect for at most `maxMillis`, and ends it if its lease is over by then. Only the planned time of each sleep
 * counts, because the suspect may have been paused together with this process.
 */
export const watchSuspect = Effect.fnUntraced(function* <Id>(store: StoreKey<Id>, suspect: Suspect, maxMillis: number) {
  const { epoch, isClosing } = (yield* store).engine
  const { heartbeat, leaseMillis, sid } = suspect
  const recordUnchanged = (millis: number) => {
    const noted = Operation.make(store, "session.watch", (tx) => noteUnchanged(tx, suspect, epoch, millis))
    // No time counts during an outage, so a process that is about to end would wait in vain.
    return isClosing ? Effect.timeoutOrElse(noted, { duration: closeMillis, orElse: () => Effect.undefined }) : noted
  }
  let unchangedMillis = yield* recordUnchanged(0)
  for (let leftMillis = maxMillis; unchangedMillis !== undefined && unchangedMillis < leaseMillis;) {
    if (leftMillis <= 0) return
    const millis = Math.min(checkMillis, leaseMillis / 4, leaseMillis - unchangedMillis, leftMillis)
    // A timer may fire a little early.
    yield* Effect.sleep(millis + 1)
    leftMillis -= millis
    unchangedMillis = yield* recordUnchanged(unchangedMillis + millis)
  }
  if (unchangedMillis !== undefined) yield* remove(store, sid, heartbeat)
})
