/**
 * Makes a commit check that the collections which it writes have not been migrated or dropped since this process opened
 * them (`schema/registry/revision.ts`).
 *
 * Each collection has one cell for that, its revision. The process has read that cell when it opened the collection.
 * The commit carries the version that was read then, so the check costs no read. The cell joins the read set only at
 * the commit. Otherwise a transaction that waits for a change would follow all changes of the collection.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { typeId } from "../../core/typeId.ts"
import type { Value } from "../../core/values/Value.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { OutdatedRead, Restart } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { TxView } from "../kernel/TxView.ts"

/** What a process knows about whether it may write to one collection. */
export interface WriteFence {
  readonly key: Key
  /** The cell as it was when the process opened the collection. */
  readonly cell: Cell | undefined
  /** The cell of a revision in which no import ran, and a version that still had it (`readFences.ts`). */
  readonly whole: { revision: Cell | undefined; upTo: Version }
  /** Why the process must not write. */
  refusal: StoreError | undefined
  /**
   * Set while the collection has no Schema, as far as this process knows. Another process may then create it with any
   * kind or Schema. That does not raise the revision, so a second cell must be checked. `key` is a cell that such a
   * creation would change, and `version` is its version at the opening. `isOwn` says whether a value of that cell is
   * this process's Schema.
   */
  firstSchema: { readonly key: Key; readonly version: Version; readonly isOwn: (value: Value) => boolean } | undefined
  /** Opens the collection again, after the cell has changed. Later operations then get a new fence. */
  readonly renew: Effect.Effect<void, StoreError, any>
}

/**
 * Set while a process finishes work in progress, for example when it acknowledges or requeues an item
 * (`eventually.ts`). If `migrate` has fenced the process off meanwhile, a refusal would lose the item, or keep it
 * leased. So such a write passes, as long as it stores no value under the old Schema.
 */
export const IsReleasing = Context.Reference<boolean>("@weft/domain/IsReleasing", { defaultValue: () => false })

const schemaChanged = "the Schema of a collection had changed"

/** The fences of the collections that the current attempt or one of its branches has written to. */
class WriteFences implements Participant {
  static readonly is = typeId(this, "WriteFences")
  declare fences: Array<WriteFence>

  constructor(first: WriteFence) {
    this.fences = [first]
  }

  beforeBody(): undefined {
    this.fences = []
  }

  /**
   * Adds the cells of the fences to the read set. If the store is in memory, or the attempt has read such a cell
   * already, the versions are compared immediately instead.
   */
  beforeCommit(attempt: Attempt, isWriting: boolean): void {
    if (!isWriting) return
    const { journal } = attempt
    const { sync } = attempt.engine.backend
    for (let i = 0; i < this.fences.length; i++) {
      const { cell, key, renew } = this.fences[i]!
      if (sync === undefined && journal.find(key)?.read !== true) {
        journal.addRead(key, cell)
        continue
      }
      const actual = sync === undefined ? journal.find(key)!.base : sync.cell(key)
      if ((actual?.version ?? 0) !== (cell?.version ?? 0))
        attempt.abort({ _tag: "Restart", reason: schemaChanged, first: renew })
    }
  }

  onConflict({ keys }: OutdatedRead): Restart | undefined {
    const outdated = this.fences.filter((fence) => keys.some(({ key }) => key === fence.key))
    if (outdated.length === 0) return undefined
    const first = Effect.forEach(outdated, ({ renew }) => renew, { discard: true })
    return { _tag: "Restart", reason: schemaChanged, first }
  }
}

/** Makes the commit check that a collection has not been migrated or dropped since this process opened it. */
export const addFenceCheck = (tx: TxView, fence: WriteFence): void => {
  const { transaction } = asAttempt(tx)
  const fences = transaction.find(WriteFences.is)?.fences
  if (fences === undefined) transaction.join(new WriteFences(fence))
  else if (!fences.includes(fence)) fences.push(fence)
}

/**
 * Makes the commit check that this process may still write to a collection. Throws `StoreError` (`SchemaMismatch`) if
 * it is known that it may not.
 */
export const addWriteFence = (tx: TxView, fence: WriteFence): void => {
  if (fence.refusal !== undefined) throw fence.refusal
  addFenceCheck(tx, fence)
}

/** Called after an operation of a collection has written. Throws like `addWriteFence`. */
export const noteWrite = (tx: TxView, fence: WriteFence): void => {
  if (fence.refusal !== undefined && !Context.get(asAttempt(tx).transaction.context, IsReleasing)) throw fence.refusal
  addFenceCheck(tx, fence)
  checkFirstSchema(tx, fence)
}

/** Ends the attempt. The transaction opens the collection of the fence again, and starts over. */
export const reopen = (tx: TxView, fence: WriteFence): never => tx.restart(schemaChanged, fence.renew)

/**
 * Runs `read`, and reads the cell of a fence in the same round trip. If the cell has changed, the transaction opens the
 * collection again, and starts over.
 */
export const readWithFence = <A>(tx: TxView, fence: WriteFence, read: (tx: TxView) => A): A => {
  const { key } = fence
  const { snapshot } = asAttempt(tx)
  snapshot.expect(key)
  if (fence.firstSchema !== undefined) snapshot.expect(fence.firstSchema.key)
  const result = read(tx)
  if (tx.versionOf(key) !== (fence.cell?.version ?? 0)) reopen(tx, fence)
  checkFirstSchema(tx, fence)
  return result
}

/** Opens a collection again if it had no Schema so far, and another one has been stored since. */
const checkFirstSchema = (tx: TxView, fence: WriteFence): void => {
  const { firstSchema } = fence
  if (firstSchema === undefined || tx.determines(firstSchema.key)) return
  const stored = tx.get(firstSchema.key)
  if (stored === undefined || tx.versionOf(firstSchema.key) === firstSchema.version) return
  if (!firstSchema.isOwn(stored)) reopen(tx, fence)
  fence.firstSchema = undefined
}
