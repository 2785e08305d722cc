/**
 * Reaches the inbox of a job queue from its public handle, whose type hides it. Migrations, exports and workflows use
 * this.
 */
import type { CatchUp } from "./CatchUp.ts"

/** Returns `undefined` for any other collection. */
export const catchUpOf = (handle: object): CatchUp | undefined => (handle as { readonly catchUp?: CatchUp }).catchUp

/** For Weft's own queues, to which SQL adds no jobs. Their calls then don't look for rows. */
export const withoutInbox = <Queue extends object>(queue: Queue): Queue => {
  catchUpOf(queue)!.isEnabled = false
  return queue
}
