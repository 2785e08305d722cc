/** Limits a bulk action to what an operator has seen. The store goes on changing while a person reads and confirms. */
import * as Context from "effect/Context"
import type { Version } from "../../core/commits/Version.ts"

/** A point in the history of a store. */
export interface Moment {
  readonly version: Version
  readonly millis: number
}

/** If set, bulk actions skip the jobs, backoffs, dead letters and executions that have come after this moment. */
export const SeenAt = Context.Reference<Moment | undefined>("@weft/domain/SeenAt", { defaultValue: () => undefined })

/**
 * Whether an event came after a moment. It takes the event's time and the version of the cell that records it, because
 * a clock may be ahead, and a cell may be rewritten for another reason.
 */
export const isAfter = (moment: Moment, millis: number, version: Version): boolean =>
  millis >= Math.floor(moment.millis) && version > moment.version
