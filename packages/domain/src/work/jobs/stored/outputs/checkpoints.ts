/**
 * Saves and checks *checkpoints*: what a handler stores with `run.saveCheckpoint`, so that the next run continues from
 * there. A checkpoint is in the job's own cell. So a run that has lost its job can't save one, and a take returns the
 * checkpoint without a read.
 */
import * as Result from "effect/Result"
import { undecodable } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { isSameValue } from "../../../../backend/content.ts"
import { tryRead } from "../../../../data/schema/CollectionValues.ts"
import { checkRoomToGrow } from "../../../../stm/kernel/refusals.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { maxMetadataBytes } from "../JobCells.ts"
import { entryOf, type StoredJob } from "../JobKeys.ts"
import type { JobMetadata } from "../JobValue.ts"
import { invalidJobInput, jobLimitExceeded } from "../newJob.ts"
import type { Output } from "./outputCodec.ts"
import { outputOf, type Outputs } from "./Outputs.ts"

/** The maximum length of a checkpoint's JSON, in characters. Each change of the job's state copies it. */
const maxCheckpointCharacters = 16_000

/** Returns how many of a job's processes have died since its last new checkpoint. */
export const crashesInARow = ({ crashes = 0, forgiven = 0 }: JobMetadata): number => crashes - forgiven

/**
 * Whether two checkpoints are equal. A Schema that encrypts gives different JSON each time, so if the JSON differs, the
 * decoded values are compared.
 */
const isSameOutput = <C>(tx: TxView, outputs: Outputs<C>, id: string, a: Output, b: Output): boolean => {
  if (JSON.stringify(a.value) === JSON.stringify(b.value)) return true
  const compare = () => isSameValue(outputs.decode(tx, id, a), outputs.decode(tx, id, b), "exact")
  return a.schema === b.schema && Result.getOrElse(tryRead(compare), () => false)
}

/**
 * Returns the fields of a job's metadata after its handler has saved a checkpoint. `key` is that of its entry. Throws
 * `StoreError`: `InvalidInput` or `LimitExceeded`.
 */
export const withCheckpoint = <C>(tx: TxView, outputs: Outputs<C> | undefined, key: Key, job: StoredJob, given: C) => {
  const { id, metadata } = job
  if (outputs === undefined)
    throw invalidJobInput(
      `The job ${JSON.stringify(id)} can't save a checkpoint, because its queue has no \`checkpoint\` Schema`
    )
  const checkpoint = outputOf(tx, outputs, id, given)
  const text = JSON.stringify(checkpoint.value)
  if (text.length > maxCheckpointCharacters) {
    const subject = `The checkpoint of job ${JSON.stringify(id)} would have`
    throw jobLimitExceeded(subject, "characters", "maxCheckpointCharacters", maxCheckpointCharacters, text.length)
  }
  checkRoomToGrow(tx, key, entryOf({ ...job, metadata: { ...metadata, checkpoint } }), maxMetadataBytes)
  // A new checkpoint shows progress, and so resets the counts of crashes, interruptions and postponements. The same
  // checkpoint does not. Otherwise a handler that saves it and then kills its process would run forever.
  const isNew = metadata.checkpoint === undefined || !isSameOutput(tx, outputs, id, metadata.checkpoint, checkpoint)
  const interruptions = isNew ? undefined : metadata.interruptions
  const postponements = isNew ? undefined : metadata.postponements
  return { checkpoint, interruptions, postponements, forgiven: isNew ? metadata.crashes : metadata.forgiven }
}

/**
 * Returns why this process must not run a job, if it can't read all of the job's checkpoint. Its handler would begin anew,
 * or drop a part of the checkpoint when it saves the next one.
 */
export const unreadableCheckpoint = (
  tx: TxView,
  outputs: Outputs<any> | undefined,
  { id, metadata }: StoredJob
): StoreError | undefined => {
  const { checkpoint } = metadata
  if (checkpoint === undefined) return undefined
  if (outputs !== undefined)
    return Result.getOrUndefined(Result.flip(tryRead(() => outputs.decode(tx, id, checkpoint, "whole"))))
  const message = `The job ${JSON.stringify(id)} has a checkpoint, and this process has no \`checkpoint\` Schema. It is unchanged. Give the queue that Schema, or replace the job`
  return undecodable(message, { key: id })
}
