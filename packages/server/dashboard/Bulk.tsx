/**
 * The buttons that change many things, and the list of those at work. The server finishes such an action by itself.
 * The tab remembers it until it has told the outcome, also across a reload.
 */
import * as Effect from "effect/Effect"
import { useEffect, useState } from "preact/hooks"
import type { BulkCount, BulkProgress, Moment } from "../src/protocol/operators/AdminResponses.ts"
import { type Call, usePoll } from "./client.ts"
import { count } from "./format.ts"
import { Action, type ButtonProps, type Deed, type Message, unchanged } from "./parts.tsx"

interface Run {
  readonly bulkId: string
  readonly title: string
  /** The last count that the server has told. */
  readonly changed?: number | undefined
}

const storageKey = `weft bulk actions ${location.pathname}`
const updates = new EventTarget()

/** The runs whose buttons still wait for their responses, and will tell them. */
const awaited = new Set<string>()

const storedRuns = (): ReadonlyArray<Run> => JSON.parse(sessionStorage.getItem(storageKey) ?? "[]")

const update = (change: (runs: ReadonlyArray<Run>) => ReadonlyArray<Run>): void => {
  sessionStorage.setItem(storageKey, JSON.stringify(change(storedRuns())))
  updates.dispatchEvent(new Event("change"))
}

const forget = (bulkId: string): void => update((runs) => runs.filter((each) => each.bulkId !== bulkId))

interface BulkActionProps extends ButtonProps {
  readonly target: unknown
  /** Runs at the click, so that the question has the exact number, however long the list is. */
  readonly count: Call<Pick<BulkCount, "count"> & { readonly seenAt: Moment | undefined }>
  /** Names the action and its collection. */
  readonly title: (counted: number) => string
  readonly confirm: (counted: number) => string
  readonly run: (bulk: { readonly bulkId: string; readonly seenAt: Moment | undefined }) => Call<number>
  readonly done: (changed: number, counted: number) => string | Message
  /** Why there may be nothing to change. Then `done` is not asked. */
  readonly ifNone: string
}

const tracked =
  (title: string, run: (bulkId: string) => Call<number>): Call<number> =>
  (admin) => {
    // `randomUUID` needs HTTPS.
    const bulkId = crypto.getRandomValues(new Uint32Array(4)).join("-")
    awaited.add(bulkId)
    update((runs) => [...runs, { bulkId, title }])
    return run(bulkId)(admin).pipe(
      Effect.tap(() => Effect.sync(() => forget(bulkId))),
      Effect.ensuring(Effect.sync(() => awaited.delete(bulkId)))
    )
  }

export const BulkAction = ({ confirm, done, ifNone, run, title, ...props }: BulkActionProps) => {
  const deedOf = (counted: number, seenAt: Moment | undefined): Deed<number> => ({
    confirm: confirm(counted),
    run: tracked(title(counted), (bulkId) => run({ bulkId, seenAt })),
    done: (n) => (n === 0 ? unchanged(ifNone) : done(n, counted))
  })
  const counting: Call<Deed<number> | Message> = (admin) =>
    Effect.map(props.count(admin), (found) =>
      found.count === 0 ? unchanged(ifNone) : deedOf(found.count, found.seenAt)
    )
  return <Action {...props} count={counting} />
}

/** Without `progress`, the server does not know the action, or does not respond. */
const inWords = ({ changed }: Run, progress: BulkProgress | undefined): Message => {
  const soFar = progress?.changed ?? changed
  const atLeast = soFar === undefined ? "" : ` It has changed at least ${count(soFar)}.`
  switch (progress?.state) {
    case "running":
      return { tone: "plain", text: `at work${soFar === undefined ? "" : `, ${count(soFar)} changed so far`}…` }
    case "finished":
      return { tone: "good", text: `finished, ${count(soFar!)} changed.` }
    case "stopped":
      return { tone: "bad", text: `stopped. ${progress.problem}.${atLeast} The list shows what is left.` }
    default:
      return {
        tone: "warn",
        text: `the server does not say whether it has finished.${atLeast} The list shows what is left.`
      }
  }
}

const Progress = ({ run }: { readonly run: Run }) => {
  const { bulkId, title } = run
  const { problem, value } = usePoll(bulkId, (admin) => admin["Admin.progress"]({ bulkId }))
  const changed = value?.changed
  useEffect(() => {
    if (changed !== undefined)
      update((runs) => runs.map((each) => (each.bulkId === bulkId ? { ...each, changed } : each)))
  }, [changed])
  const mayBeStarting = problem === undefined && (value === undefined || awaited.has(bulkId))
  const isStale = problem !== undefined && value?.state === "running"
  const progress = isStale ? undefined : (value ?? (mayBeStarting ? { state: "running" } : undefined))
  const { text, tone } = inWords(run, progress)
  return (
    <p role="status" class={tone}>
      {title}: {text}
      {progress?.state === "running" ? (
        <progress aria-label={title} />
      ) : (
        <button type="button" onClick={() => forget(bulkId)}>
          Dismiss
        </button>
      )}
    </p>
  )
}

export const BulkRuns = () => {
  const [runs, setRuns] = useState(storedRuns)
  useEffect(() => {
    const read = () => setRuns(storedRuns())
    updates.addEventListener("change", read)
    return () => updates.removeEventListener("change", read)
  }, [])
  return (
    <div class="runs">
      {runs.map((run) => (
        <Progress key={run.bulkId} run={run} />
      ))}
    </div>
  )
}
