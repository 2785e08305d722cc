/** One entry of a map on the dashboard, with a form to edit it. */
import * as Result from "effect/Result"
import { useState } from "preact/hooks"
import { type Entry, isShownPlain, type Section } from "../src/protocol/operators/AdminResponses.ts"
import { hasMask, isMask } from "@weft/domain/core/values/Secrets"
import { call } from "./client.ts"
import { indented, isRecord, isTime, text, time } from "./format.ts"
import { Action, Alert, Empty, Facts, notify, Panel } from "./parts.tsx"
import { useValues, Values } from "./secrets.tsx"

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

const isProse = (value: unknown): boolean => isShownPlain(value) && (value.includes("\n") || value.length > 100)

const textOf = (value: unknown): string => (isShownPlain(value) ? value : JSON.stringify(value))

const isJson = (typed: string): boolean => Result.isSuccess(Result.try(() => JSON.parse(typed)))

/** Joins the texts of the fields. Parsing them would round a long number, which the server must see to refuse it. */
const jsonTextOf = ({ fields }: Draft, stored: ReadonlyArray<readonly [string, unknown]>): string => {
  const lines = stored.map(([name, field]) => {
    const typed = fields.get(name)
    const isTypedAsJson = typed !== undefined && (typed === "null" || !isShownPlain(field)) && isJson(typed)
    return `  ${JSON.stringify(name)}: ${isTypedAsJson ? typed : JSON.stringify(typed ?? field, undefined, 2).replaceAll("\n", "\n  ")}`
  })
  return `{\n${lines.join(",\n")}\n}`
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
  const isHidden = hasMask(stored)
  const shown = isHidden ? text(stored) : (draft.fields.get(name) ?? textOf(stored))
  const onInput = ({ currentTarget }: { readonly currentTarget: { readonly value: string } }) =>
    onChange({ ...draft, fields: new Map(draft.fields).set(name, currentTarget.value) })
  const props = { name, value: shown, disabled: isHidden, spellcheck: false, autocomplete: "off", onInput }
  return (
    <label>
      <span>
        {name} <small class="muted">{dateIn(draft.base, name, shown)}</small>
      </span>
      {isProse(stored) ? <textarea rows={6} {...props} /> : <input {...props} />}
    </label>
  )
}

const Editor = ({ address, entry }: { readonly address: Address; readonly entry: Entry }) => {
  const [typed, setDraft] = useState<Draft>()
  const [problem, setProblem] = useState<string>()
  // The same version comes again when its secrets are shown or hidden.
  const draft: Draft = {
    fields: new Map(),
    ...typed,
    base: typed?.base.version === entry.version ? entry : (typed?.base ?? entry)
  }
  const { value, version } = draft.base
  const isHidden = hasMask(value)
  const attempt = (run: () => Promise<void> | void) => async (event: Event) => {
    event.preventDefault()
    setProblem(undefined)
    await Promise.resolve()
      .then(run)
      .catch((error: Error) => setProblem(error.message))
  }
  const save = attempt(async () => {
    // Only the server has the Schema, which gives the text its meaning.
    const edit = {
      ...address,
      version,
      ...(draft.json === undefined ? { fields: [...draft.fields] } : { text: draft.json })
    }
    const result = await call((admin) => admin["Admin.edit"](edit))
    setProblem(result.problem)
    if (result.problem !== undefined) return
    setDraft(undefined)
    notify({ text: "Saved.", tone: "good" })
  })
  const fields = draft.json === undefined && isRecord(value) && !isMask(value) ? Object.entries(value) : []
  const toJson = attempt(() => setDraft({ ...draft, json: jsonTextOf(draft, fields) }))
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
          disabled={isHidden && draft.json === undefined}
          value={draft.json ?? indented(value)}
          onInput={({ currentTarget }) => setDraft({ ...draft, json: currentTarget.value })}
        />
      )}
      <Alert>{problem}</Alert>
      <Alert tone="warn">
        {version === entry.version
          ? undefined
          : "Someone else has changed this entry. Discard your changes to see theirs."}
      </Alert>
      <p class="buttons">
        <button type="submit" class="primary" disabled={typed === undefined}>
          Save
        </button>
        <button type="button" disabled={typed === undefined} onClick={attempt(() => setDraft(undefined))}>
          Discard
        </button>
        {fields.length > 0 && (
          <button type="button" disabled={isHidden} onClick={toJson}>
            Edit as JSON
          </button>
        )}
      </p>
    </form>
  )
}

const Shown = ({ entry }: { readonly entry: Entry }) => {
  const fields =
    isRecord(entry.value) && !isMask(entry.value) ? Object.entries(entry.value) : [["value", entry.value] as const]
  return (
    <>
      <Facts
        facts={Object.fromEntries(fields.map(([name, field]) => [name, dateIn(entry, name, field) ?? text(field)]))}
      />
      <Alert tone="plain">{entry.readOnly}.</Alert>
    </>
  )
}

export const EntryPanel = ({
  back,
  section,
  ...address
}: Address & { readonly section: Section; readonly back: string }) => {
  const result = useValues(address, (admin, question) => admin["Admin.entry"](question))
  return (
    <Panel title={`${address.collection}: ${address.id.replace(/^"(.+)"$/s, "$1")}`} back={back}>
      <Values result={result}>
        {(entry) =>
          entry === null ? (
            <Empty>There is no such entry.</Empty>
          ) : entry.readOnly === undefined ? (
            <Editor address={address} entry={entry} />
          ) : (
            <Shown entry={entry} />
          )
        }
      </Values>
      {section.actions.includes("remove") && result.value !== null && (
        <p class="buttons last">
          <Action
            class="danger"
            confirm="Remove it permanently?"
            run={(admin) => admin["Admin.change"]({ ...address, section: section.name, action: "remove" })}
            done={() => "Removed."}
          >
            Remove entry
          </Action>
        </p>
      )}
    </Panel>
  )
}
