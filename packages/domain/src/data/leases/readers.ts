/**
 * Lets the leased takes of a server's client skip work that the server can decode, and the client can't.
 *
 * The client finds that out only when it has leased the work. It then gives the lease up, and names itself as a *reader*:
 * the digest of its Schema. The store notes the reader with the work, and takes that name this reader skip it. So a
 * release need not lease all such work again, whatever the number of its clients and of the servers.
 *
 * A client names its reader only for `retryUnreadableMillis` after it has failed to decode something. So it skips nothing
 * just because its Schema has the digest of an older one, or because of a temporary failure long ago.
 */
import { sharedByCopies } from "../../backend/copies.ts"
import type { Key } from "../../core/keys/Key.ts"
import { withReader } from "../../core/values/ValueMetadata.ts"
import { limitsOf } from "../../stm/kernel/refusals.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"

/** Notes that a reader can't decode the item or tuple at a key. Returns `false` if it is gone, or the note does not fit. */
export const noteReader = (tx: TxView, key: Key, reader: number): boolean => {
  const value = tx.get(key)
  const noted = value && withReader(value, reader)
  if (noted === undefined || noted.size > limitsOf(tx).valueBytes) return false
  tx.set(key, noted)
  return true
}

/** The most readers that a process tells apart. Few releases are in use at a time. */
const maxReaders = 16

const standIns = sharedByCopies("readers", () => new WeakMap<object, Map<number, object>>())

/**
 * Returns what stands for `owner` in the takes of a reader. Takes that skip different work must not share what they
 * have passed, nor a wait queue, in which only the first one looks.
 */
export const forReader = (owner: object, reader: number | undefined): object => {
  if (reader === undefined) return owner
  const all = standIns.get(owner) ?? new Map<number, object>()
  if (!all.has(reader)) {
    if (all.size === maxReaders) all.clear()
    standIns.set(owner, all.set(reader, {}))
  }
  return all.get(reader)!
}
