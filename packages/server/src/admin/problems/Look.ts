/** What the checks of one look at a store share. */
import type { InspectHistory } from "@weft/domain/internal"
import type { LostWorkers } from "../lostWorkers.ts"
import type { NameOf } from "../processes.ts"
import type { Read } from "../Viewer.ts"
import type { Past } from "./Past.ts"

/** The effects read at most once, and give `undefined` to a command that may not read that. */
export interface Look {
  readonly nowMillis: number
  readonly past: Past
  /** The last day, in finer steps than `past` has. */
  readonly day: Read<InspectHistory.History | undefined>
  readonly lostWorkers: Read<LostWorkers | undefined>
  readonly processNames: Read<NameOf | undefined>
}
