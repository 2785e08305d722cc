/** One entry of a map on the dashboard, with a form to edit it. */
import type * as Schema from "effect/Schema"
import { useState } from "preact/hooks"
import type { Entry, Section } from "../src/protocol/operators/AdminResponses.ts"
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

/** A string is typed without quotes, unless a browser would lose its carriage returns. All else is JSON. */
const isPlain = (value: unknown): value is string => typeof value === "string" && !value.includes("\r")

const isProse = (value: unknown): boolean => isPlain(value) && (value.includes("\n") || value.length > 100)

const textOf = (value: unknown): string => (isPlain(value) ? value : JSON.stringify(value))

const parse = (what: string, typed: string): Schema.Json => {
  const digits = typed.replaceAll(/"(?:[^"\\]|\\.)*"/g, "").match(/(?<![\d.])\d{16,}(?![\d.e])/gi)
  if (digits?.some((each) => BigInt(each) !== BigInt(Number(each))) === true)
    throw new RangeError(`${what} has a number that would be rounded. Nothing was saved.`)
  try {
    return JSON.parse(typed)
  } catch {
    throw new SyntaxError(`${what} is not valid JSON: strings and names need double quotes. Nothing was saved.`)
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
    // The fields that were not touched must keep their secrets. If the entry has changed since, `version` refuses the edit.
    const whole = isHidden ? await call((admin) => admin["Admin.entry"]({ ...address, reveal: true })) : {}
    if (whole.problem !== undefined) return setProblem(whole.problem)
    const base = whole.value?.version === version ? whole.value : draft.base
    const edit = { ...address, version, value: valueOf({ ...draft, base }) }
    const result = await call((admin) => admin["Admin.edit"](edit))
    setProblem(result.problem)
    if (result.problem !== undefined) return
    setDraft(undefined)
    notify({ text: "Saved.", tone: "good" })
  })
  const toJson = attempt(() => setDraft({ ...draft, json: JSON.stringify(valueOf(draft), undefined, 2) }))
  const fields = draft.json === undefined && isRecord(value) && !isMask(value) ? Object.entries(value) : []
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
