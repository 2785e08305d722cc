/**
 * Decides which commits of a file store are *bulk loads*, for `FileStore.ts`. A bulk load writes straight to the table,
 * so the log needs no second copy of its values.
 *
 * That pays only for values that stay. A batch of offers or of lock requests is just as large, but is deleted a moment
 * later. Rewriting the table's blocks twice would cost a third of its time. So only growth counts: inserts first make
 * up for what was deleted before them.
 */
import type { CommitRecord } from "@weft/domain/core/commits/Commit"

/** A commit that lets the values grow by this many bytes is a bulk load. */
const minGrowthBytes = 4096

/** After a large deletion, at most this many bytes of a load go through the log. */
const maxDeletedBytes = 1024 * 1024

export class BulkLoads {
  /** The bytes that this process has deleted, and that no insert has made up for. */
  private deletedBytes = 0

  /** Returns whether one of the next commits is a bulk load. */
  record(commits: ReadonlyArray<CommitRecord>): boolean {
    let hasLoad = false
    for (const { changes } of commits) {
      let growth = -this.deletedBytes
      for (const { after, before } of changes) {
        if (before === undefined) growth += after!.value.size
        else if (after === undefined) growth -= before.value.size
      }
      this.deletedBytes = Math.min(Math.max(0, -growth), maxDeletedBytes)
      hasLoad ||= growth >= minGrowthBytes
    }
    return hasLoad
  }
}
