/**
 * Lets a request of a client wait in a queue of the store once, however often and wherever it is sent. The client numbers
 * its requests within a series, and begins the next one when the last one has ended. For each series, the session has one
 * cell: `(null, "session", null, sid, "request", series, stamp)`. Its stamp is that of the last request, its value the
 * number. It is a cleanup action that does nothing, so it ends with the session.
 */
import * as Context from "effect/Context"
import type { Range } from "../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../core/keys/Key.ts"
import { encodePart } from "../core/keys/KeyCodec.ts"
import { stampOf } from "../core/locks/LockCells.ts"
import { cleanupOf, cleanupPrefix, cleanupValue, type Remove, type SessionRef } from "../core/sessions/SessionCells.ts"
import type { TxView } from "../transaction/run/TxView.ts"

export interface RequestId {
  readonly series: string
  readonly sequence: number
}

/** A request for a lock, or an arrival at a barrier, that a server makes for a client. */
export interface ClientRequest {
  readonly id: RequestId
  /** Stamps of the requests for the same tree or lock that the client's caller holds. */
  readonly holding: ReadonlyArray<Key>
}

/**
 * The request that this fiber makes for a client. The client ends it, whatever happens to the fiber: it may come back
 * for it on another connection.
 */
export const Current = Context.Reference<ClientRequest | undefined>("@weft/domain/ClientRequest", {
  defaultValue: () => undefined
})

const kind = encodePart("request")

/** Where the cell of a series is. */
export const rangeOf = (session: SessionRef, { series }: RequestId): Range => {
  const start = cleanupPrefix(session.id) + kind + encodePart(series)
  return { start, end: prefixEnd(start), limit: 1 }
}

/**
 * Returns the stamp of an earlier copy of a request, `late` if its series has gone on, or `undefined` if it is new. If the
 * request has ended, nothing has that stamp any more.
 */
export const find = (tx: TxView, session: SessionRef, id: RequestId): { readonly stamp: Key } | "late" | undefined => {
  const [last] = tx.range(rangeOf(session, id))
  if (last === undefined) return undefined
  // Only `record` writes these cells.
  const sequence = Number((cleanupOf(last.value) as Remove).nonce)
  if (sequence === id.sequence) return { stamp: stampOf(last.key) }
  return sequence > id.sequence ? "late" : undefined
}

/** Records that a new request has the stamp of `index`. The transaction must have seen that the session exists. */
export const record = (tx: TxView, session: SessionRef, id: RequestId, index: number): void => {
  const range = rangeOf(session, id)
  for (const { key } of tx.range(range)) tx.delete(key)
  tx.append(range.start, index, "", cleanupValue({ kind: "remove", keys: [], nonce: `${id.sequence}` }))
}

/** Returns the stamp of a request, for the caller to delete its cells. If it has not come yet, it will do nothing. */
export const end = (tx: TxView, session: SessionRef, id: RequestId): Key | undefined => {
  const found = find(tx, session, id)
  if (found === undefined && tx.get(session.existsKey) !== undefined) record(tx, session, id, tx.nextIndex())
  return typeof found === "object" ? found.stamp : undefined
}
