/**
 * Rolls back the changes that a write transaction has made to the read cache of a file store. `FileStore.commit`
 * updates that cache before SQLite commits, and SQLite may then fail, for example because the disk is full. Without
 * this undo, the store would have to read its whole log again. No I/O.
 */
import type { Delta } from "@weft/domain/core/commits/Apply"
import type { Outcomes } from "@weft/domain/core/machine/Outcomes"
import type { UnflushedCells } from "./UnflushedCells.ts"

export class ReadCacheUndo {
  private readonly unflushed: UnflushedCells
  private readonly outcomes: Outcomes
  private readonly steps: Array<() => void> = []
  private readonly clients = new Set<string>()

  constructor(unflushed: UnflushedCells, outcomes: Outcomes) {
    this.unflushed = unflushed
    this.outcomes = outcomes
  }

  /** Call it before the read cache gets the changes and outcomes of a batch. */
  save({ commits, outcomes }: Delta): void {
    for (const { changes } of commits) {
      const cells = changes.map(({ key }) => this.unflushed.get(key))
      this.steps.push(() => {
        changes.forEach(({ key }, i) => {
          // Restores the old cell, and marks it as also being in the table: SQLite's rollback may have brought its row
          // back. If it has not, a later deletion finds no row, which does no harm.
          this.unflushed.remove(key)
          this.unflushed.apply({ key, before: cells[i], after: cells[i] })
        })
      })
    }
    for (const { id } of outcomes) {
      if (this.clients.has(id.client)) continue
      this.clients.add(id.client)
      this.steps.push(this.outcomes.save(id.client))
    }
  }

  run(): void {
    for (const step of this.steps.reverse()) step()
  }
}
