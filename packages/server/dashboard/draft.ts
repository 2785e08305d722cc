/** What a person has typed into the editor of an entry, and what the editor shows and sends of it. Pure. */
import { hasMask, isMask } from "@weft/domain/core/values/Secrets"
import type { Entry, EntryField } from "../src/protocol/operators/AdminResponses.ts"
import { dots, indented, isRecord } from "./format.ts"
import { isJson, partsOf } from "./jsonText.ts"

/** The content of one field. A `value` is in the form of its field. A `text` is exact. */
export interface Typed {
  readonly as: "value" | "text" | "null" | "absent"
  readonly text: string
}

export interface Draft {
  /** The entry as it was when the typing began. */
  readonly base: Entry
  /** Only the fields that were touched. The others are saved as they were. */
  readonly fields: ReadonlyMap<string, Typed>
  /** The whole value, after "Edit as JSON". */
  readonly json?: string | undefined
}

/** Returns no fields for a value that is edited only as JSON. */
export const fieldsOf = ({ fields = [], value }: Entry): ReadonlyArray<EntryField> =>
  isRecord(value) && !isMask(value) && !("$weft" in value) ? fields : []

export const storedIn = ({ value }: Entry, name: string): unknown =>
  isRecord(value) && Object.hasOwn(value, name) ? value[name] : undefined

/** Returns what a field is saved as. An empty value and `null` follow the rule for typed text. */
const meaningOf = ({ form, isNullable, isOptional }: EntryField, { as, text }: Typed): Typed["as"] => {
  if (as !== "value") return as
  const isEmpty = (form === "text" ? text : text.trim()) === ""
  return isEmpty && isOptional ? "absent" : (isEmpty || text === "null") && isNullable ? "null" : as
}

const nanosPer = {
  hours: 3_600_000_000_000n,
  minutes: 60_000_000_000n,
  seconds: 1_000_000_000n,
  millis: 1_000_000n,
  nanos: 1n
}

/** A person writes a duration as one text, although its JSON has fields. */
const durationText = ({ _tag, value }: Readonly<Record<string, unknown>>): string => {
  if (value === undefined) return String(_tag).replace("Negative", "-")
  const nanos = BigInt(value as string | number) * (_tag === "Millis" ? nanosPer.millis : 1n)
  const [unit, size] = Object.entries(nanosPer).find(([, each]) => nanos % each === 0n)!
  return `${nanos / size} ${unit}`
}

export const typedIn = ({ base, fields }: Draft, field: EntryField): Typed => {
  const [typed, stored] = [fields.get(field.name), storedIn(base, field.name)]
  if (typed !== undefined) return typed
  if (stored === undefined || stored === null || Object(stored).$weft === "undefined")
    return { as: stored === null && (field.isNullable || !field.isOptional) ? "null" : "absent", text: "" }
  if (field.form === "duration" && isRecord(stored) && !isMask(stored))
    return { as: "value", text: durationText(stored) }
  if (typeof stored !== "string") return { as: "value", text: JSON.stringify(stored) }
  const isValue = field.form !== "JSON" && meaningOf(field, { as: "value", text: stored }) === "value"
  return { as: isValue ? "value" : "text", text: stored }
}

/** Returns the form in which a text is read. */
export const formOf = (field: EntryField, typed: Typed): EntryField["form"] | "null" | "absent" => {
  const as = meaningOf(field, typed)
  return as === "value" ? field.form : as
}

/** Returns the payload of `Admin.edit`. */
export const editOf = ({ base, fields, json }: Draft) => {
  const { version } = base
  if (json !== undefined) return { version, text: json }
  const touched = fieldsOf(base).flatMap((field) => {
    const typed = fields.get(field.name)
    return typed === undefined ? [] : { name: field.name, text: typed.text, form: formOf(field, typed) }
  })
  const payloadOf = { JSON: "json", text: "exact", null: "exact", absent: "absent" } as Record<string, string>
  const those = (payload: string) => touched.filter(({ form }) => (payloadOf[form] ?? "fields") === payload)
  return {
    version,
    fields: those("fields").map(({ name, text }) => [name, text] as const),
    json: those("json").map(({ name, text }) => [name, text] as const),
    exact: those("exact").map(({ form, name, text }) => [name, form === "null" ? null : text] as const),
    absent: those("absent").map(({ name }) => name)
  }
}

/** Returns what was typed while `sent` was being saved, as a draft of the saved entry. */
export const afterSave = (now: Draft, sent: Draft, saved: Entry): Draft | undefined => {
  const fields = new Map([...now.fields].filter(([name, typed]) => sent.fields.get(name) !== typed))
  const json = now.json === sent.json ? undefined : now.json
  return fields.size === 0 && json === undefined ? undefined : { base: saved, fields, json }
}

/** Joins the texts of the fields. Parsing them would round a long number, which the server must see to refuse it. */
export const jsonTextOf = ({ base, fields }: Draft): string => {
  const lines = fieldsOf(base).flatMap((field) => {
    const [typed, stored] = [fields.get(field.name), storedIn(base, field.name)]
    const line = (json: string) => `  ${JSON.stringify(field.name)}: ${json}`
    if (typed === undefined)
      return stored === undefined ? [] : line(JSON.stringify(stored, undefined, 2).replaceAll("\n", "\n  "))
    const form = formOf(field, typed)
    if (form === "absent") return []
    if (form === "null") return line("null")
    // Broken JSON stays broken. In quotes, it would be saved as a string.
    const isBare = form === "JSON" || ((form === "number" || form === "boolean") && isJson(typed.text))
    return line(isBare ? typed.text : JSON.stringify(typed.text))
  })
  return `{\n${lines.join(",\n")}\n}`
}

/** Whether a field must not be shown with the secrets hidden. `masked` is the entry without them, if it is known. */
export const isSecret = (base: Entry, masked: Entry | undefined, name: string): boolean => {
  const field = base.fields?.find((each) => each.name === name)
  if (field?.mayBeSecret ?? base.mayHaveSecrets === true) return true
  // A migration may have moved a secret into a field that is not `Redacted`. Only the server's masks tell.
  return masked === undefined || isMask(masked.value) || hasMask(storedIn(masked, name))
}

/** Returns a typed JSON text with dots for each field that may have a secret. A text that has no fields is all dots. */
export const withoutSecrets = (json: string, base: Entry, masked: Entry | undefined): string => {
  const parts = partsOf(json)
  if (parts.length === 0 || !json.trimStart().startsWith("{")) return dots
  let [shown, at] = ["", 0]
  for (const { end, path, start } of parts) {
    if (path.length !== 1 || !isSecret(base, masked, path[0]!)) continue
    shown += json.slice(at, start) + dots
    at = end
  }
  return shown + json.slice(at)
}

/** Returns the text of the JSON editor. */
export const shownJson = ({ base, json }: Draft, isHidden: boolean, masked: Entry | undefined): string => {
  if (!isHidden) return json ?? indented(base.value)
  if (json !== undefined) return withoutSecrets(json, base, masked)
  return masked === undefined ? dots : indented(masked.value)
}
