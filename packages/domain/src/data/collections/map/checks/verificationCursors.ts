/**
 * Stores how far the verification of an index has come (`indexVerification.ts`).
 *
 * Each fingerprint has its own cursor, because two bundles of an application may take turns. A cursor is void after a
 * refutation, because the refuted code may have written wrong cells before it.
 */
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import type { Indexes } from "../builds/indexPass.ts"
import { type Declared, jsonOf, jsonValue, maxVerifiedCode } from "../stored/IndexRegistry.ts"

type Index = IndexCells<any, any>

type Stored = readonly [code: number, refutations: number, cursor: string]

/** Until the index is `ready`, the cell belongs to its build. */
const isReady = (tx: TxView, { registry }: Indexes, { id }: Index) => registry.stateOf(tx, id) === "ready"

const validCursors = (tx: TxView, map: Indexes, index: Index): ReadonlyArray<Stored> => {
  const cell = isReady(tx, map, index) ? tx.get(index.progress) : undefined
  const stored = cell === undefined ? [] : (jsonOf(cell) as ReadonlyArray<Stored>)
  return stored.filter(([, refutations]) => refutations === map.registry.refutationsOf(tx, index.id))
}

/** Returns the cursor of this process's code, which is empty at the start, and the number of refutations so far. */
export const cursorOf = (tx: TxView, map: Indexes, index: Index, declared: Declared<any, any>) => {
  const { code } = declared.fingerprintIn(tx)
  const cursor = validCursors(tx, map, index).find(([each]) => each === code)?.[2] ?? ""
  return { cursor, refutations: map.registry.refutationsOf(tx, index.id) }
}

/** Does nothing if the verification has ended. */
export const storeCursor = (tx: TxView, map: Indexes, index: Index, declared: Declared<any, any>, cursor: string) => {
  if (!isReady(tx, map, index) || map.registry.isVerifiedFor(tx, index.id, declared)) return
  const { code } = declared.fingerprintIn(tx)
  const others = validCursors(tx, map, index).filter(([each]) => each !== code)
  const own: Stored = [code, map.registry.refutationsOf(tx, index.id), cursor]
  tx.set(index.progress, jsonValue([...others, own].slice(-maxVerifiedCode)))
}

/** Removes the cursors of all code that is verified. If the index is put on trial again, that code starts over. */
export const dropFinished = (tx: TxView, map: Indexes, index: Index): void => {
  if (!isReady(tx, map, index) || tx.get(index.progress) === undefined) return
  const { verifiedCode = [] } = map.registry.definitionOf(tx, index.id)!
  const left = validCursors(tx, map, index).filter(([code]) => !verifiedCode.includes(code))
  if (left.length === 0) tx.delete(index.progress)
  else tx.set(index.progress, jsonValue(left))
}
