/** One entry of a map on the web page, with a form to edit it. */
import type * as Schema from "effect/Schema"
import { useState } from "preact/hooks"
import type { Entry, Section } from "../src/protocol/operators/AdminAnswers.ts"
import { call, usePoll } from "./client.ts"
import { isRecord, isTime, text, time } from "./format.ts"
import { Action, Alert, Empty, Facts, Loaded, notify, Panel } from "./parts.tsx"

interface Address {
  readonly collection: string
  readonly id: string
}

/** What has been typed, and the entry as it was when the typing began. */
interface Draft {
  readonly base: Entry
  /** Only the fields that were touched. The others are saved as they were. */
  readonly fields: ReadonlyMap<string, string>
  /** The whole value, after "Edit as JSON". */
  readonly json?: string
}

/** A string is typed without quotes, unless an input would lose its line breaks. All else is JSON. */
const isPlain = (value: unknown): value is string => typeof value === "string" && !/[\r\n]/.test(value)

const textOf = (value: unknown): string => (isPlain(value) ? value : JSON.stringify(value))

const parse = (what: string, typed: string): Schema.Json => {
  const digits = typed.replaceAll(/"(?:[^"\\]|\\.)*"/g, "").match(/(?<![\d.])\d{16,}(?![\d.e])/gi)
  if (digits?.some((each) => BigInt(each) !== BigInt(Number(each))) === true)
    throw new RangeError(`${what} has a number that would be rounded. Nothing was saved.`)
  try {
    return JSON.parse(typed)
  } catch {
    throw new SyntaxError(`${what} is no JSON: strings and names need double quotes. Nothing was saved.`)
  }
}

/** Throws if something that must be JSON is none. */
const valueOf = ({ base: { value }, fields, json }: Draft): Schema.Json => {
  if (json !== undefined) return parse("The value", json)
  if (!isRecord(value)) return value
  const typed = [...fields].map(([name, each]) => [name, isPlain(value[name]) ? each : parse(`“${name}”`, each)])
  return { ...value, ...Object.fromEntries(typed) }
}

const dateIn = ({ timeFields }: Entry, name: string, value: unknown): string | undefined => {
  const date = new Date(
    isTime(value) ? value : timeFields.includes(name) && value !== null ? Number(value) : Number.NaN
  )
  return Number.isNaN(date.getTime()) ? undefined : time(date)
}

interface FieldProps {
  readonly name: string
  readonly stored: unknown
  readonly draft: Draft
  readonly onChange: (draft: Draft) => void
}

const Field = ({ draft, name, onChange, stored }: FieldProps) => {
  const shown = draft.fields.get(name) ?? textOf(stored)
  const type = (typed: string) => onChange({ ...draft, fields: new Map(draft.fields).set(name, typed) })
  return (
    <label>
      <span>
        {name} <small class="muted">{dateIn(draft.base, name, shown)}</small>
      </span>
      <input
        name={name}
        value={shown}
        spellcheck={false}
        autocomplete="off"
        onInput={({ currentTarget }) => type(currentTarget.value)}
      />
    </label>
  )
}

const Editor = ({ address, entry }: { readonly address: Address; readonly entry: Entry }) => {
  const [typed, setDraft] = useState<Draft>()
  const [problem, setProblem] = useState<string>()
  const draft: Draft = typed ?? { base: entry, fields: new Map() }
  const { value, version } = draft.base
  const attempt = (run: () => Promise<void> | void) => async (event: Event) => {
    event.preventDefault()
    setProblem(undefined)
    await Promise.resolve()
      .then(run)
      .catch((error: Error) => setProblem(error.message))
  }
  const save = attempt(async () => {
    const edit = { ...address, version, value: valueOf(draft) }
    const answer = await call((admin) => admin["Admin.edit"](edit))
    setProblem(answer.problem)
    if (answer.problem !== undefined) return
    setDraft(undefined)
    notify({ text: "Saved.", tone: "good" })
  })
  const toJson = attempt(() => setDraft({ ...draft, json: JSON.stringify(valueOf(draft), undefined, 2) }))
  const fields = draft.json === undefined && isRecord(value) ? Object.entries(value) : []
  return (
    <form class="editor" onSubmit={save}>
      {fields.map(([name, field]) => (
        <Field key={name} name={name} stored={field} draft={draft} onChange={setDraft} />
      ))}
      {fields.length === 0 && (
        <textarea
          aria-label="Value as JSON"
          rows={12}
          spellcheck={false}
          value={draft.json ?? JSON.stringify(value, undefined, 2)}
          onInput={({ currentTarget }) => setDraft({ ...draft, json: currentTarget.value })}
        />
      )}
      <Alert>{problem}</Alert>
      <Alert tone="warn">
        {version === entry.version
          ? undefined
          : "Somebody has changed this entry meanwhile. Discard your changes to see theirs."}
      </Alert>
      <p class="buttons">
        <button type="submit" class="primary" disabled={typed === undefined}>
          Save
        </button>
        <button type="button" disabled={typed === undefined} onClick={attempt(() => setDraft(undefined))}>
          Discard
        </button>
        {fields.length > 0 && (
          <button type="button" onClick={toJson}>
            Edit as JSON
          </button>
        )}
      </p>
    </form>
  )
}

const Shown = ({ entry }: { readonly entry: Entry }) => {
  const fields = isRecord(entry.value) ? Object.entries(entry.value) : [["value", entry.value] as const]
  return (
    <>
      <Facts
        facts={Object.fromEntries(fields.map(([name, field]) => [name, dateIn(entry, name, field) ?? text(field)]))}
      />
      <Alert tone="plain">{entry.readOnly}.</Alert>
    </>
  )
}

export const EntryPanel = ({ back, part, ...address }: Address & { readonly part: Section; readonly back: string }) => {
  const answer = usePoll(address, (admin) => admin["Admin.entry"](address))
  return (
    <Panel title={`${address.collection}: ${address.id.replace(/^"(.+)"$/s, "$1")}`} back={back}>
      <Loaded answer={answer}>
        {(entry) =>
          entry === null ? (
            <Empty>There is no such entry.</Empty>
          ) : entry.readOnly === undefined ? (
            <Editor address={address} entry={entry} />
          ) : (
            <Shown entry={entry} />
          )
        }
      </Loaded>
      {part.actions.includes("remove") && answer.value !== null && (
        <p class="buttons last">
          <Action
            class="danger"
            confirm="Remove it permanently?"
            run={(admin) => admin["Admin.change"]({ ...address, part: part.name, action: "remove" })}
            done={() => "Removed."}
          >
            Remove entry
          </Action>
        </p>
      )}
    </Panel>
  )
}
