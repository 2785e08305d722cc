/**
 * A server makes requests for its clients, such as joining the queue of a lock. This file deduplicates them, so each
 * takes effect once, however often and to whichever server the client sends it.
 *
 * The client numbers its requests within a *series*, and begins the next request only when the last has ended. For each
 * series, the client's session has one cell: `(null, "session", null, sid, "request", series, stamp)`. The key has the
 * stamp of the last request, and the value has its number. The cell is stored as a cleanup action that does nothing, so
 * it disappears with the session.
 */
import * as Context from "effect/Context"
import type { Range } from "../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { stampOf } from "../../core/locks/LockCells.ts"
import {
  cleanupOf,
  cleanupPrefix,
  cleanupValue,
  type Remove,
  type SessionRef
} from "../../core/sessions/SessionCells.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"

export interface RequestId {
  readonly series: string
  readonly sequence: number
}

/** A request for a lock, or an arrival at a barrier, that a server makes for a client. */
export interface ClientRequest {
  readonly id: RequestId
  /** The stamps of the granted requests that the calling code on the client already holds in the same lock tree. */
  readonly holding: ReadonlyArray<Key>
  /** Set if the server only reports the grant, and runs no transaction under the lock. */
  readonly isOnlyGrant?: true
}

/**
 * The request that this fiber makes for a client. If the fiber is interrupted, the request stays in the store, because
 * the client may come back for it on another connection. Only the client ends it.
 */
export const Current = Context.Reference<ClientRequest | undefined>("@weft/domain/ClientRequest", {
  defaultValue: () => undefined
})

const requestKeyPart = encodePart("request")

/** Returns the range that holds the cell of a series. */
export const rangeOf = (session: SessionRef, { series }: RequestId): Range => {
  const start = cleanupPrefix(session.id) + requestKeyPart + encodePart(series)
  return { start, end: prefixEnd(start), limit: 1 }
}

/** What the store knows of a request. */
export interface Found {
  /**
   * Its stamp if a copy of it has come before, `"late"` if a later request of its series has come, or `undefined` if it
   * is new. If the request has ended, no ticket or cleanup action has that stamp any more.
   */
  readonly earlier: { readonly stamp: Key } | "late" | undefined
  /** Records a new request, whose cells have `index`. The transaction must have seen that the session exists. */
  readonly record: (index: number) => void
}

/** Looks a request up, in the range of its series. */
export const find = (tx: TxView, session: SessionRef, id: RequestId, range = rangeOf(session, id)): Found => {
  const last = tx.range(range).at(0)
  const record = (index: number): void => {
    if (last !== undefined) tx.delete(last.key)
    tx.append(range.start, index, "", cleanupValue({ kind: "remove", keys: [], nonce: `${id.sequence}` }))
  }
  if (last === undefined) return { earlier: undefined, record }
  // The cast is right, because only `record` writes these cells.
  const sequence = Number((cleanupOf(last.value) as Remove).nonce)
  if (sequence === id.sequence) return { earlier: { stamp: stampOf(last.key) }, record }
  return { earlier: sequence > id.sequence ? "late" : undefined, record }
}

/**
 * Ends a request, and returns its stamp so that the caller can delete its cells. The call that ends a request may
 * arrive before the request itself. The request is then recorded now, so that it does nothing when it arrives.
 */
export const end = (tx: TxView, session: SessionRef, id: RequestId, range?: Range): Key | undefined => {
  const { earlier, record } = find(tx, session, id, range)
  if (earlier === undefined && tx.get(session.existsKey) !== undefined) record(tx.nextIndex())
  return typeof earlier === "object" ? earlier.stamp : undefined
}
