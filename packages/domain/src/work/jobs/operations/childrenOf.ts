/** Reads the children of a job for `DJobs.childrenOf`: all of them, or a page. */
import { wholeNumber } from "../../../backend/input/numbers.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { jobLimitExceeded } from "../stored/newJob.ts"
import { maxPageBytes, pageOf } from "../../../stm/operations/pagesByBytes.ts"
import * as Flows from "../stored/states/flows.ts"
import type { DJobs, JobRef } from "../types/JobTypes.ts"

/** The maximum size of all children, if the caller asks for no page: 64 MiB. */
const maxChildrenBytes = 16 * maxPageBytes

/** How many children a page has by default. */
const defaultPageChildren = 100

export type ChildPage = Parameters<DJobs<unknown>["childrenOf"]>[1]

function* inQueue(children: Iterable<Flows.ListedChild>, queue: string): Generator<Flows.ListedChild> {
  for (const each of children) if (each.child.queue === queue) yield each
}

/**
 * Returns the children of `parent` that are in `queue`. A caller without a `page` relies on getting all of them. If they
 * are too large, this throws `StoreError` (`LimitExceeded`) instead of returning a part.
 */
export const listChildren = (
  tx: TxView,
  queue: string,
  parent: JobRef,
  page: ChildPage
): ReadonlyArray<Flows.ListedChild> => {
  const from = page?.after === undefined ? 0 : wholeNumber("The index of a child", page.after.index, 0) + 1
  const children = inQueue(Flows.list(tx, parent, from), queue)
  if (page !== undefined)
    return pageOf(children, wholeNumber("The limit", page.limit ?? defaultPageChildren, 1), ({ bytes }) => bytes)
  let bytes = 0
  return Array.from(children, (each) => {
    if ((bytes += each.bytes) <= maxChildrenBytes) return each
    const subject = `Read the children of job ${JSON.stringify(parent.id)} in pages. Together they have at least`
    throw jobLimitExceeded(subject, "bytes", "maxChildrenBytes", maxChildrenBytes, bytes)
  })
}
