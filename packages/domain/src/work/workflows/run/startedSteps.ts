/**
 * Stores how far a run has got if it may end without its last commit: when its worker stops, or when it fails.
 * `WeftWorkflow.patched` must know that in the next release.
 *
 * A plain (non-transactional) step in flight usually has no journal entry before its end, so after a shutdown it would
 * look as if it had never begun. `patched` would then let the next release run a replacement step: two payment
 * providers might charge one order. And a child workflow that was interrupted in such a step could be restarted with a
 * different payload.
 *
 * The run's other changes are not stored. They may be the work of a broken deploy, such as the release of a child.
 */
import * as Effect from "effect/Effect"
import { releaseInBackground } from "../../../stm/run/eventually.ts"
import { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import { type HistoryEvent, isWork, labelIn, splitLabel } from "../stored/entries.ts"
import { together } from "../stored/Executions.ts"
import { progressOf } from "../stored/progress.ts"
import { waitNameOf, withPlainName } from "../stored/givenNames.ts"
import { isPlainStep } from "./Wait.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"

/** A cancelled signal or sleep has been waited for. A cancelled step may never have started. */
const isPassed = ([how, path]: HistoryEvent): boolean =>
  how === "delivered" || (how === "cancelled" && splitLabel(labelIn(path.at(-1)!))[0] === "signal")

/**
 * Returns the labels of the waits that have ended since the run's last commit, such as a short sleep, a signal, or the
 * loser of a race. Leaves out what follows a taken patch that is not stored either, because the next run would skip that
 * patch.
 */
const passedWaits = ({ journal, storage }: WorkflowRun): ReadonlyArray<string> => {
  const { unsaved } = storage
  const unsavedOf = <K extends "events" | "patch">(wanted: K) =>
    unsaved.flatMap(({ kind, name }) => (kind === wanted && journal.get(wanted, name)) || [])
  const patched = new Set(unsavedOf("patch").flatMap(({ value }) => (value === false ? [] : value.next)))
  return unsavedOf("events")
    .flatMap(({ value }) => value)
    .filter(isPassed)
    .flatMap(([, path]) => path.map(labelIn))
    .filter((label) => !withPlainName(waitNameOf(label)).some((name) => patched.has(name)))
}

/**
 * Returns the commit for the passed waits, and for the steps that are in flight at this call if the worker stops. It
 * does not wait for the end of an outage.
 */
export const storeStartedSteps = (run: WorkflowRun, hasFailed = false) => {
  const { journal, nowMillis: at, stopped, storage, waits } = run
  if (!stopped.isOpen() && !hasFailed) return Effect.void
  const started = stopped.isOpen() ? [...waits.values()].filter(({ fiber }) => fiber !== undefined) : []
  const plain = started.flatMap(({ path, work }) => (work?._tag === "plain" ? path.map(labelIn) : []))
  // The events that have led to a signal are not stored, so the next run may take another way (`UnclaimedWork.ts`).
  const records = [...new Set([...plain, ...passedWaits(run)])]
    .filter((label) => !journal.has("awaited", label))
    .map((label) => storage.record("awaited", label, { at, value: isWork(label) ? null : { isOffPath: true } }))
  for (const { name } of started.filter(isPlainStep))
    if (progressOf(journal, name) === undefined)
      records.push(storage.record("started", name, { at, value: "interrupted" }))
  if (records.length === 0) return Effect.void
  const commit = Tx.transact(Effect.all([storage.fence, ...records], together))
  return releaseInBackground(
    Store,
    Effect.catchTag(commit, "LeaseLost", () => Effect.void)
  )
}
