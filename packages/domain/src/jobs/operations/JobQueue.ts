/** The parts of a `DJobs` queue that its operations share. */
import type { TxView } from "../../transaction/run/TxView.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import type { KeyOf } from "../../schema/Key.ts"
import type { StoredJob } from "../stored/JobCells.ts"
import type { JobStates } from "../stored/JobStates.ts"

export interface JobQueue<A> {
  readonly base: Collection<A>
  readonly ids: KeyOf<string>
  readonly cells: JobStates
}

/** Returns the job with an id that comes from a caller. Throws `StoreError` (`InvalidInput`) if the id is not valid. */
export const findJob = <A>({ cells, ids }: JobQueue<A>, tx: TxView, id: string): StoredJob | undefined => {
  ids.encode(cells.jobs, id)
  return cells.getJob(tx, id)
}
