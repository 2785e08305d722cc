/**
 * Reads workflows and their executions for the dashboard and for `weft workflow`. A workflow is stored as a job queue
 * and some maps, and the permissions to these apply.
 */
import * as Effect from "effect/Effect"
import * as Struct from "effect/Struct"
import { invalidInput } from "@weft/domain/internal/errors"
import * as Workflows from "@weft/domain/internal/Workflows"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import type * as Responses from "../protocol/operators/AdminResponses.ts"
import { causesOf, maxCounted, maxRows, pageRows } from "../protocol/operators/AdminResponses.ts"
import { abridged, truncateJson } from "./columns.ts"
import { attemptsOf, cursorOf, jobAt } from "./jobs.ts"
import type { NameOf } from "./processes.ts"
import { showStored } from "./secrets.ts"
import type { Read } from "./Viewer.ts"

/** The executions in a state, or those of an open key that have not ended. */
export type Selection = { readonly state: Responses.ExecutionState } | { readonly key: string }

/** Returns a page of executions. */
export const executionsIn = Effect.fnUntraced(function* (
  workflow: Workflows.Found,
  selection: Selection,
  cursor: string | undefined,
  limit: number
): Effect.fn.Return<Responses.Executions, StoreError, Store> {
  const show = yield* showStored
  const shown = (row: Responses.Execution) => ({ ...row, payload: show(row.payload) })
  const shownPage = ({ next, rows }: Responses.Executions) => ({ rows: rows.map(shown), next })
  if ("key" in selection) return shownPage(yield* Workflows.ofKey(workflow, selection.key, { cursor, limit }))
  const { state } = selection
  if (state === "ended") return shownPage(yield* Workflows.ended(workflow, { cursor, limit }))
  const { last, rows } = yield* Workflows.unended(workflow, state, { after: yield* jobAt(cursor), limit })
  return shownPage({ rows, next: last && cursorOf(last) })
})

/** Returns how many executions of an open key have not ended. */
export const countOfKey = Effect.fnUntraced(function* (workflow: Workflows.Found, key: string) {
  let count = 0
  let cursor: string | undefined
  do {
    const { next, rows } = yield* Workflows.ofKey(workflow, key, { cursor, limit: maxCounted })
    count += rows.length
    cursor = next
  } while (cursor !== undefined)
  return count
})

/** Returns the id that Effect gives to the execution with this idempotency key. */
const idOfKey = (tag: string, key: string): Effect.Effect<string> =>
  Effect.flatMap(
    // The import is dynamic, so that other commands don't have to load Effect's workflows.
    Effect.promise(() => import("effect/workflow/Workflow")),
    ({ make }) => make(tag, { payload: {}, idempotencyKey: () => key }).executionId({})
  )

/**
 * Calls `use` with the text as the id of an execution. If that finds nothing, takes the text as an idempotency key.
 * People know the number of an order, but rarely the id of its execution.
 */
export const byIdOrKey = <A>({ tag }: Workflows.Found, text: string, use: (id: string) => Read<A>): Read<A> =>
  Effect.flatMap(use(text), (found) => (found ? Effect.succeed(found) : Effect.flatMap(idOfKey(tag, text), use)))

export const executionDetail = (
  workflow: Workflows.Found,
  idOrKey: string,
  nameOf: NameOf
): Read<Responses.ExecutionDetail | null> =>
  Effect.zipWith(
    byIdOrKey(workflow, idOrKey, (id) => Workflows.show(workflow, id)),
    showStored,
    (found, show) =>
      found === undefined
        ? null
        : {
            ...Struct.omit(found, ["session"]),
            payload: show(found.payload),
            result: show(found.result),
            ...("backoffs" in found && { backoffs: found.backoffs.map((it) => ({ ...it, error: show(it.error) })) }),
            timeline: found.timeline.map((event) => ({ ...event, value: show(event.value) })),
            worker: found.session && nameOf(found.session),
            failures: attemptsOf(found.failures, nameOf),
            eventCount: found.timeline.length
          }
  )

/**
 * Returns whether there was such an execution to change. A resume or a release that does not apply fails with the
 * reason.
 */
export const changeExecution = (
  workflow: Workflows.Found,
  id: string,
  action: Responses.ExecutionAction | Responses.Release,
  request?: Parameters<typeof Workflows.resume>[2]
): Effect.Effect<boolean, StoreError, Store> => {
  if (typeof action === "object") return Effect.as(Workflows.release(workflow, id, action), true)
  if (action === "resume")
    return Effect.flatMap(Workflows.resume(workflow, id, request), ({ idle, isResumed }) =>
      idle === undefined ? Effect.succeed(isResumed) : invalidInput(idle)
    )
  return action === "remove" ? Workflows.remove(workflow, id) : Workflows.stop(workflow, id, action)
}

/** Whether the execution is the one that started then. After a removal, another one may get its id. */
export const hasStartedAt = (workflow: Workflows.Found, id: string, millis: number | undefined): Read<boolean> =>
  millis === undefined
    ? Effect.succeed(true)
    : Effect.map(Workflows.rowOf(workflow, id), (row) => row?.startedMillis === millis)

/** Reorders a failure message so that its innermost cause comes first. The outer messages follow on a second line. */
export const causeFirst = (failure: string | undefined) => {
  const [cause, ...outer] = causesOf(failure)
  return outer.length === 0 ? cause : `${cause}\n${outer.join(". ")}`
}

const truncateIfPresent = (json: Responses.Execution["payload"]) =>
  json === undefined ? undefined : truncateJson(json)

/** Returns a page of executions for the dashboard, with long payloads truncated. */
export const pageOf = (workflow: Workflows.Found, selection: Selection, cursor: string | undefined) =>
  Effect.map(executionsIn(workflow, selection, cursor, pageRows), ({ next, rows }) => ({
    rows: rows.map((row) => ({
      ...row,
      payload: row.payload && abridged(row.payload),
      failure: causeFirst(row.failure)
    })),
    next
  }))

/** Shortens the detail of an execution for the dashboard: keeps only the latest events, and truncates their values. */
export const shortened = (detail: Responses.ExecutionDetail | null): Responses.ExecutionDetail | null =>
  detail && {
    ...detail,
    failure: causeFirst(detail.failure),
    backoffs: detail.backoffs?.slice(0, maxRows).map((it) => ({ ...it, error: truncateIfPresent(it.error) })),
    timeline: detail.timeline.slice(-maxRows).map((event) => ({ ...event, value: truncateIfPresent(event.value) }))
  }
