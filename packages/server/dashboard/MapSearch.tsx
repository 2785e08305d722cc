/**
 * Searches a whole map. The dashboard asks for one step after the other, shows how far it is, and can stop and
 * continue.
 */
import { useEffect, useState } from "preact/hooks"
import { pageRows, type Row, type SearchStep } from "../src/protocol/operators/AdminResponses.ts"
import { askOnce, useChanges } from "./client.ts"
import { count, timeZone } from "./format.ts"
import { Alert } from "./parts.tsx"
import type { Params } from "./route.ts"
import { EntryTable } from "./rows.tsx"
import { SecretsButton } from "./secrets.tsx"

/** The sum of the steps so far. */
interface Progress extends Omit<SearchStep, "indexes" | "warning"> {
  /** `full`: it has stopped by itself, because it has a page of new matches. */
  readonly state: "running" | "stopped" | "full" | "done"
  /** It stops by itself at so many rows. */
  readonly wanted: number
  readonly warnings: ReadonlyArray<string>
  /** Why the last step has failed. */
  readonly problem?: string | undefined
}

const atStart: Progress = {
  state: "running",
  wanted: pageRows,
  rows: [],
  compared: 0,
  unreadable: { count: 0, rows: [] },
  skipsSecrets: false,
  warnings: []
}

const withStep = (last: Progress, step: SearchStep): Progress => {
  const known = new Set(last.rows.map(({ id }) => id))
  const rows = [...last.rows, ...step.rows.filter(({ id }) => !known.has(id) && known.add(id))]
  return {
    state: step.next === undefined ? "done" : rows.length >= last.wanted ? "full" : "running",
    wanted: last.wanted,
    rows,
    compared: last.compared + step.compared,
    unreadable: {
      count: last.unreadable.count + step.unreadable.count,
      rows: [...last.unreadable.rows, ...step.unreadable.rows].slice(0, pageRows)
    },
    next: step.next,
    skipsSecrets: step.skipsSecrets,
    warnings: [...new Set([...last.warnings, ...(step.warning === undefined ? [] : [step.warning])])]
  }
}

interface Props {
  readonly collection: string
  readonly text: string
  /** The number of the map's entries. */
  readonly size: number | undefined
  readonly here: Params
  readonly onIndexes: (names: ReadonlyArray<string>) => void
}

const useSteps = ({ collection, onIndexes, text }: Props, reveal: boolean) => {
  const [progress, setProgress] = useState(atStart)
  const { next: cursor, state } = progress
  useEffect(() => {
    if (state !== "running") return undefined
    const asking = new AbortController()
    const question = { collection, text, timeZone, cursor, reveal }
    void askOnce((admin) => admin["Admin.searchEntries"](question), asking.signal).then(({ problem, value }) => {
      if (asking.signal.aborted) return
      if (value !== undefined) onIndexes(value.indexes)
      // A click on "Stop" may come before the abort.
      const after = (last: Progress): Progress =>
        value ? withStep(last, value) : { ...last, state: "stopped", problem }
      setProgress((last) => (last.state === "running" && last.next === cursor ? after(last) : last))
    })
    return () => asking.abort()
  }, [state, cursor])
  return {
    progress,
    stop: () => setProgress((last) => (last.state === "running" ? { ...last, state: "stopped" } : last)),
    resume: () =>
      setProgress((last) => ({ ...last, state: "running", wanted: last.rows.length + pageRows, problem: undefined }))
  }
}

const entries = (n: number): string => `${count(n)} ${n === 1 ? "entry" : "entries"}`

const inWords = ({ compared, rows, state }: Progress, size: number | undefined): string => {
  const matches = `${count(rows.length)} ${rows.length === 1 ? "match" : "matches"}`
  if (state === "done") return `${matches} in ${entries(compared)}`
  const read = size === undefined ? entries(compared) : `${count(compared)} of ${entries(Math.max(size, compared))}`
  return `${state === "running" ? "Searching" : "Stopped"}: ${matches} so far, ${read} read`
}

const whyEmpty = ({ state, unreadable }: Progress, text: string): string => {
  if (state !== "done") return "No match so far."
  return `No ${unreadable.count > 0 ? "readable " : ""}entry matches “${text}”. Search is case-sensitive.`
}

const Unreadable = ({ rows, total }: { readonly rows: ReadonlyArray<Row>; readonly total: number }) => (
  <details class="alert warn">
    <summary>{entries(total)} can't be read, and may match too</summary>
    <p>
      Keys: {rows.map(({ id }) => id).join(", ")}
      {total > rows.length && `, and ${count(total - rows.length)} more`}
    </p>
    <p>{String(rows[0]!.fields["unreadable"])}</p>
  </details>
)

const Steps = ({ reveal, toggle, ...props }: Props & { readonly reveal: boolean; readonly toggle: () => void }) => {
  const { progress, resume, stop } = useSteps(props, reveal)
  const { compared, problem, rows, skipsSecrets, state, unreadable, warnings } = progress
  const isRunning = state === "running"
  return (
    <>
      {(reveal || skipsSecrets) && (
        <SecretsButton isRevealed={reveal} toggle={toggle}>
          Redacted fields are {reveal ? "shown and searched" : "hidden, and not searched"}.
        </SecretsButton>
      )}
      <div class="found steps">
        <span role="status" aria-busy={isRunning}>
          {inWords(progress, props.size)}
        </span>
        {state !== "done" && (
          <>
            <progress aria-label="Entries read" value={compared} max={Math.max(props.size ?? 0, compared, 1)} />
            <button type="button" onClick={isRunning ? stop : resume}>
              {isRunning ? "Stop" : "Continue"}
            </button>
          </>
        )}
      </div>
      <Alert>{problem}</Alert>
      {warnings.map((warning) => (
        <Alert key={warning} tone="warn">
          {warning}
        </Alert>
      ))}
      {unreadable.count > 0 && <Unreadable rows={unreadable.rows} total={unreadable.count} />}
      <EntryTable rows={rows} here={props.here} empty={whyEmpty(progress, props.text)} />
      {state === "full" && (
        <p class="pages">
          <button type="button" onClick={resume}>
            Find more
          </button>
        </p>
      )}
    </>
  )
}

/** Other matches follow from an edit, and from showing or hiding the secrets. So the search then begins again. */
export const MapSearch = (props: Props) => {
  const [reveal, setReveal] = useState(false)
  const changes = useChanges()
  return <Steps key={`${changes} ${reveal}`} {...props} reveal={reveal} toggle={() => setReveal(!reveal)} />
}
