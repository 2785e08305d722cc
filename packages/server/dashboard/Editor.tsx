/** The form that edits an entry of a map, by its fields or as JSON. */
import type { ComponentChildren } from "preact"
import { useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks"
import { hasMask } from "@weft/domain/core/values/Secrets"
import type { Entry, EntryField } from "../src/protocol/operators/AdminResponses.ts"
import { call, notResponding } from "./client.ts"
import * as Drafts from "./draft.ts"
import type { Draft, Typed } from "./draft.ts"
import { dots, isTime, text, time, timeZone } from "./format.ts"
import { partsOf } from "./jsonText.ts"
import { withLineEnds, withNewlines } from "./lineEnds.ts"
import { Alert, notify } from "./parts.tsx"

export interface Address {
  readonly collection: string
  readonly id: string
}

/** Why a save has failed. Without a `path`, no part of the value is the cause. */
interface Refusal {
  readonly message: string
  readonly path?: ReadonlyArray<string> | undefined
}

export const dateIn = ({ timeFields }: Entry, name: string, value: unknown): string | undefined => {
  const isMillis = timeFields.includes(name) && value !== null && value !== ""
  const date = new Date(isTime(value) ? value : isMillis ? Number(value) : Number.NaN)
  return Number.isNaN(date.getTime()) ? undefined : time(date)
}

interface ControlProps {
  readonly label?: ComponentChildren
  readonly rows: number
  /** Its path begins within this control's text. */
  readonly refusal: Refusal | undefined
  readonly attributes: { readonly value: string; readonly disabled: boolean; readonly [name: string]: unknown }
  readonly onText: (text: string) => void
  readonly children?: ComponentChildren
}

/** A place to type. A refusal appears below it, brings it into view, and selects the refused part of its JSON. */
const Control = ({ attributes, children, label, onText, refusal, rows }: ControlProps) => {
  const [id, frame] = [useId(), useRef<HTMLDivElement>(null)]
  useLayoutEffect(() => {
    if (refusal === undefined) return
    const control = frame.current!.querySelector<HTMLInputElement>("input, textarea")!
    const path = JSON.stringify(refusal.path)
    const part = partsOf(control.value).findLast((each) => each.path.length > 0 && JSON.stringify(each.path) === path)
    // A browser scrolls a text to its selection only when that gets the focus.
    control.blur()
    if (part !== undefined) control.setSelectionRange(part.start, part.start)
    control.focus()
    if (part !== undefined) control.setSelectionRange(part.start, part.end)
    frame.current!.scrollIntoView({ block: "nearest" })
  }, [refusal])
  const props = {
    ...attributes,
    ...(refusal && { "aria-invalid": true, "aria-describedby": `${id}-refusal` }),
    id,
    spellcheck: false,
    autocomplete: "off",
    onInput: ({ currentTarget }: { readonly currentTarget: { readonly value: string } }) => onText(currentTarget.value)
  }
  return (
    <div class="field" ref={frame}>
      {label && <label for={id}>{label}</label>}
      {rows > 1 ? <textarea rows={rows} {...props} /> : <input {...props} />}
      {children}
      {refusal && (
        <p id={`${id}-refusal`} role="alert" class="alert bad">
          {refusal.message}
        </p>
      )}
    </div>
  )
}

interface FieldProps {
  readonly field: EntryField
  readonly draft: Draft
  /** What stands for a field whose secrets are hidden. */
  readonly mask: string | undefined
  readonly refusal: Refusal | undefined
  readonly onChange: (typed: Typed) => void
}

/** Says how the text of a field is read. */
const noteOf = ({ base }: Draft, field: EntryField, typed: Typed): string | undefined => {
  const form = Drafts.formOf(field, typed)
  if (form === "null" || form === "absent") return form === typed.as ? field.form : `will be ${form}`
  return form === "date" ? `date: ${dateIn(base, field.name, typed.text) ?? `a day begins in ${timeZone}`}` : form
}

const Field = ({ draft, field, mask, onChange, refusal }: FieldProps) => {
  const { form, isNullable, mayBeAbsent, name } = field
  const [typed, stored] = [Drafts.typedIn(draft, field), Drafts.storedIn(draft.base, name)]
  const storedText = typeof stored === "string" ? stored : undefined
  const hasText = typed.as === "value" || typed.as === "text"
  const note = noteOf(draft, field, typed)
  const mayBeExact = form === "text" ? isNullable || mayBeAbsent : form === "JSON" && storedText !== undefined
  const offered = { value: true, text: mayBeExact, null: isNullable, absent: mayBeAbsent }
  const choices = (["value", "text", "null", "absent"] as const).filter((as) => offered[as] || as === typed.as)
  const choiceNames = { value: form === "JSON" ? form : "value", text: "exact text", null: "null", absent: "absent" }
  const isProse = storedText !== undefined && (/[\r\n]/.test(storedText) || storedText.length > 100)
  return (
    <Control
      label={
        <>
          {name} <small class="muted">{mask === undefined && note}</small>
        </>
      }
      rows={isProse && mask === undefined ? 6 : 1}
      refusal={refusal}
      attributes={{
        name,
        value: mask ?? (hasText ? withNewlines(typed.text) : ""),
        placeholder: hasText ? "" : typed.as,
        disabled: mask !== undefined
      }}
      onText={(next) =>
        onChange({ as: typed.as === "text" ? "text" : "value", text: withLineEnds(next, typed.text, storedText ?? "") })
      }
    >
      {choices.length > 1 && mask === undefined && (
        <select
          aria-label={`Save ${name} as`}
          value={typed.as}
          onChange={({ currentTarget }) => onChange({ ...typed, as: currentTarget.value as Typed["as"] })}
        >
          {choices.map((as) => (
            <option key={as} value={as}>
              {choiceNames[as]}
            </option>
          ))}
        </select>
      )}
    </Control>
  )
}

interface Props {
  readonly address: Address
  /** As the server has it now: `null` if it was removed, and `undefined` while its secrets are being hidden. */
  readonly entry: Entry | null | undefined
  readonly isRevealed: boolean
  readonly draft: Draft
  readonly isDirty: boolean
  readonly setDraft: (update: (last: Draft | undefined) => Draft | undefined) => void
  readonly onSaved: (saved: Entry, isRevealed: boolean) => void
}

const useSave = ({ address, draft, isDirty, isRevealed, onSaved, setDraft }: Props) => {
  const [refusal, setRefusal] = useState<Refusal>()
  const [isSaving, setSaving] = useState(false)
  // A second submit may come before the next render.
  const latest = useRef({ draft, isSaving })
  latest.current.draft = draft
  const save = async (event: Event) => {
    event.preventDefault()
    if (latest.current.isSaving || !isDirty) return
    setSaving((latest.current.isSaving = true))
    setRefusal(undefined)
    notify(undefined)
    // Only the server has the Schema, which gives the text its meaning.
    const edit = { ...address, ...Drafts.editOf(draft), timeZone, withOutcome: true, reveal: isRevealed }
    const { problem, value } = await call((admin) => admin["Admin.edit"](edit))
    setSaving((latest.current.isSaving = false))
    if (value === undefined)
      return setRefusal({
        message: problem === notResponding ? `${problem}. The entry may have been saved.` : problem!
      })
    if ("refusal" in value) return setRefusal({ message: value.refusal, path: value.path.map(String) })
    onSaved(value.saved, isRevealed)
    setDraft((now) => now && Drafts.afterSave(now, draft, value.saved))
    notify(
      Drafts.afterSave(latest.current.draft, draft, value.saved) === undefined
        ? { text: "Saved.", tone: "good" }
        : { text: "Saved. What you have typed since is not saved yet.", tone: "warn" }
    )
  }
  const discard = () => {
    setRefusal(undefined)
    setDraft(() => undefined)
  }
  return { refusal, isSaving, save, discard }
}

const whyOutdated = (entry: Props["entry"], { base }: Draft): string | undefined => {
  if (entry === null) return "Someone has removed this entry. Your changes can't be saved."
  const isOutdated = entry !== undefined && entry.version !== base.version
  return isOutdated ? "Someone else has changed this entry. Discard your changes to see theirs." : undefined
}

/** A draft that began with hidden secrets lacks them, once someone else has changed the entry. */
const hidesSecrets = ({ draft: { base }, entry, isRevealed }: Props): boolean =>
  hasMask(base.value) || (!isRevealed && (base.mayHaveSecrets === true || entry === undefined || hasMask(entry?.value)))

/** Returns what stands for a field, if its secrets are hidden. */
const maskOf = (props: Props, name: string): string | undefined => {
  const [{ draft, isRevealed }, masked] = [props, props.entry ?? undefined]
  if (isRevealed) return hasMask(Drafts.storedIn(draft.base, name)) ? dots : undefined
  if (!hidesSecrets(props) || !Drafts.isSecret(draft.base, masked, name)) return undefined
  return masked === undefined || draft.fields.has(name) ? dots : text(Drafts.storedIn(masked, name))
}

export const Editor = (props: Props) => {
  const { draft, entry, isDirty, isRevealed, setDraft } = props
  const { discard, isSaving, refusal, save } = useSave(props)
  const [{ base }, isHidden] = [draft, hidesSecrets(props)]
  const change = (next: (last: Draft) => Partial<Draft>) =>
    setDraft((typed = draft) => {
      // The draft may have begun while the secrets of this version were hidden.
      const last = typed.base.version === base.version ? { ...typed, base } : typed
      return { ...last, ...next(last) }
    })
  const fields = draft.json === undefined ? Drafts.fieldsOf(base) : []
  const shownJson = () => Drafts.shownJson(draft, isHidden, isRevealed ? undefined : (entry ?? undefined))
  const refused = fields.find(({ name }) => name === refusal?.path?.[0])
  const inField = useMemo(() => refusal && { ...refusal, path: refusal.path?.slice(1) }, [refusal])
  const isAtControl = refused !== undefined || (fields.length === 0 && refusal?.path !== undefined)
  const general = useRef<HTMLDivElement>(null)
  useLayoutEffect(
    () => void (refusal && !isAtControl && general.current!.scrollIntoView({ block: "nearest" })),
    [refusal]
  )
  return (
    <form class="editor" aria-busy={isSaving} onSubmit={save}>
      {fields.map((field) => (
        <Field
          key={field.name}
          field={field}
          draft={draft}
          mask={maskOf(props, field.name)}
          refusal={field === refused ? inField : undefined}
          onChange={(typed) => change((last) => ({ fields: new Map(last.fields).set(field.name, typed) }))}
        />
      ))}
      {fields.length === 0 && (
        <Control
          label={<small class="muted">JSON</small>}
          rows={12}
          refusal={isAtControl ? refusal : undefined}
          attributes={{ "aria-label": "Value as JSON", class: "json", disabled: isHidden, value: shownJson() }}
          onText={(json) => change(() => ({ json }))}
        />
      )}
      <div class="editor" ref={general}>
        <Alert>{isAtControl ? undefined : refusal?.message}</Alert>
        <Alert tone="warn">{isSaving ? undefined : whyOutdated(entry, draft)}</Alert>
        <Alert tone="plain">
          {isHidden && draft.json !== undefined ? "Your changes are kept. Show the secrets to edit them." : undefined}
        </Alert>
        <p class="buttons">
          <button type="submit" class="primary" disabled={!isDirty}>
            Save
          </button>
          <button type="button" disabled={!isDirty || isSaving} onClick={discard}>
            Discard
          </button>
          {fields.length > 0 && (
            <button
              type="button"
              disabled={isHidden}
              title={isHidden ? "Show the secrets first" : undefined}
              onClick={() => change((last) => ({ json: Drafts.jsonTextOf(last) }))}
            >
              Edit as JSON
            </button>
          )}
        </p>
      </div>
    </form>
  )
}
