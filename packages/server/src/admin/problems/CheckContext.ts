/**
 * The data that all checks of `weft problems` share in one pass over a store. Each part is read at most once, however
 * many checks need it.
 */
import type { Key } from "@weft/domain/core/keys/Key"
import type { InspectHistory } from "@weft/domain/internal"
import type { LostWorkers } from "../lostWorkers.ts"
import type { NameOf } from "../processes.ts"
import type { Read } from "../Viewer.ts"
import type { Past } from "./Past.ts"

/** Each `Read` gives `undefined` if the command that asks has no permission for that data. */
export interface CheckContext {
  readonly nowMillis: number
  /** The statistics that processes have reported in the last two weeks. */
  readonly past: Past
  /** The last day, in finer steps than `past` has. */
  readonly day: Read<InspectHistory.History | undefined>
  /** The job queues whose workers have died. */
  readonly lostWorkers: Read<LostWorkers | undefined>
  readonly processNames: Read<NameOf | undefined>
  /** Names the processes that have leased the items with these keys. Not cached. */
  readonly holders: (keys: ReadonlyArray<Key>) => Read<ReadonlyMap<Key, string> | undefined>
}
