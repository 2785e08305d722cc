/**
 * Reads the outcomes of requests from the log of a file store, so that `FileStore.ts` recognizes a request that is sent
 * again. Synchronous.
 */
import type { Limits } from "@weft/domain/core/commits/Limits"
import { Outcomes } from "@weft/domain/core/machine/Outcomes"
import { type Batch, decodeBatch } from "../shared/logCodec.ts"
import type { Database } from "./Database.ts"

export const recordOutcomes = (to: Outcomes, { commits, outcomes }: Batch): void => {
  for (const { id, resolvedBelow, version } of commits)
    to.record(id.client, id.sequence, resolvedBelow, true, version, true)
  for (const { committed, id, resolvedBelow, version } of outcomes)
    to.record(id.client, id.sequence, resolvedBelow, committed, version, false)
}

/**
 * Returns the outcomes of all rows after `first`. It merges in the outcomes from `known`, because a rejected request
 * may have no log row. Call it within a transaction.
 */
export const readOutcomes = (database: Database, first: number, limits: Limits, known: Outcomes): Outcomes => {
  const all = new Outcomes(limits, database.logRow(first).version)
  for (const { body, version } of database.logFrom(first)) {
    recordOutcomes(all, decodeBatch(body, "ids"))
    all.trim(version)
  }
  for (const { outcomeCodes, name, sequenceWatermark } of known.states) {
    for (let sequence = sequenceWatermark; sequence < sequenceWatermark + outcomeCodes.length; sequence++) {
      const outcome = known.client(name)!.known(sequence)
      if (outcome !== undefined && all.client(name)?.known(sequence) === undefined)
        all.record(name, sequence, sequenceWatermark, outcome.committed, outcome.version, false)
    }
  }
  return all
}
