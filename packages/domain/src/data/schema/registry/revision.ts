/**
 * Decides which processes may still write to a collection after `migrate` and `drop`.
 *
 * The *revision* of a collection is a counter in the cell `(name)`, which `migrate`, `drop` and each further
 * schema raise. Every commit checks that cell (`writeFences.ts`). If it has changed, the process opens the collection
 * again, and learns from the `History` what has happened since it first opened the collection. A schema is fenced off if
 * `migrate` has forbidden writes under it.
 */
import { sharedByCopies } from "../../../backend/copies.ts"
import { schemaMismatch } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import * as Version from "../../../core/commits/Version.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { fromCounter } from "../../../core/values/Value.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { type Comparison, mismatchOf, type Verdict, withoutValues } from "./Comparison.ts"
import type { FencedSchema, History } from "./SchemaCells.ts"

/** The first key of a collection. Each commit contains it, so it is as short as possible. */
export const revisionKey = (name: string): Key => encodePart(name)

/**
 * Begins the next revision of a collection, and returns it. A restore may lower the counter, and a process that knows
 * a number from before would then overlook a later fence with that number. So the revisions of each epoch start above
 * those of all earlier epochs.
 */
export const raiseRevision = (tx: TxView, name: string): number => {
  const next = Math.max(tx.counter(revisionKey(name)), Version.make(tx.epoch, 0)) + 1
  tx.set(revisionKey(name), fromCounter(next))
  return next
}

/** For each open store, the revisions in which this process has dropped collections. */
const ownDrops = sharedByCopies("ownDrops", () => new WeakMap<object, Map<string, number>>())

/**
 * The maximum number of drops that a process remembers. After an older drop, its handles fail with `Dropped`, as in any
 * other process.
 */
const maxOwnDrops = 10_000

/** A process that drops a collection knows that it is gone. So its handles may use the next collection of that name. */
export const noteOwnDrop = (store: object, name: string, revision: number): void => {
  const drops = ownDrops.get(store) ?? new Map<string, number>()
  drops.delete(name)
  ownDrops.set(store, drops.set(name, revision))
  if (drops.size > maxOwnDrops) drops.delete(drops.keys().next().value!)
}

/**
 * Returns the revision since which a handle uses a collection. `before` is the result of its last opening, if there was
 * one. A restore may have lowered the revision since.
 */
export const usedSince = (store: object, name: string, before: number | undefined, revision: number): number =>
  Math.min(revision, Math.max(before ?? revision, ownDrops.get(store)?.get(name) ?? 0))

/** Whether a schema is fenced off for processes that start now. */
export const isFenced = ({ fenced }: History, number: number): boolean =>
  fenced.some((each) => each.number === number && each.isLifted !== true)

/**
 * Returns the fences, with those of the schemas `numbers` marked as lifted. Processes that were running when a fence
 * was set stay fenced off.
 */
export const lifted = ({ fenced }: History, numbers: ReadonlyArray<number>): ReadonlyArray<FencedSchema> =>
  fenced.map((each) => (numbers.includes(each.number) ? { ...each, isLifted: true } : each))

/**
 * Whether a process has a migration from a stored schema that is in use. It is then a later release, even if its Schema
 * equals one that was fenced off. With `countsReverse`, a reverse migration counts, too: `migrate` then undoes the
 * earlier migration.
 */
export const isSuccessor = (
  comparison: Comparison,
  verdicts: ReadonlyArray<Verdict>,
  countsReverse: boolean
): boolean =>
  verdicts
    .filter(({ number }) => comparison.isInUse(number) && !isFenced(comparison.stored.history, number))
    .some(({ reading }) => reading?.how === "migrate" && (countsReverse || reading.migrations[0]!.isBack !== true))

export const wasDropped = (name: string): StoreError =>
  schemaMismatch(
    `Collection ${JSON.stringify(name)} was dropped after this process opened it, or got another Schema while it was empty. Its name may belong to another one now. ` +
      "Nothing was written. Stop this process, or restart it if it should use the new collection",
    { collection: name, code: "Dropped" }
  )

export const wasMigrated = (name: string, newVersion: string): StoreError =>
  mismatchOf(
    name,
    `Migrations.migrate has converted ${JSON.stringify(name)} from this process's Schema to another one, so this process must not write to it, or build one of its indexes. ` +
      `Nothing was written. Deploy the release that ran migrate. To go back, give this release a migrationBack, run migrate with it and the option { ahead: true }, and restart this process. ` +
      `If this is a later release that returns to an earlier Schema, add ${newVersion} to that Schema, and a migration unless the stored values match it and mean the same. ${withoutValues(name)}`
  )
