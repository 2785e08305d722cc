/**
 * Decides which columns of a file make the key of an entry, and which fields the others fill. The names of a JSON
 * object count as the columns of its line.
 */
import * as Result from "effect/Result"
import { maxValueDepth } from "@weft/domain/core/commits/Limits"
import { isObject } from "../../text/input.ts"
import type { Path } from "../../text/Refusal.ts"
import { Cell, EmptyCells, type Field, Notation, type Reader, Readings } from "../../text/TypedText.ts"
import { quoted } from "./Problem.ts"

/** What the map and the options say about columns. */
export interface Wanted {
  readonly value: Reader<unknown>
  /** Whether all rows have the same columns. */
  readonly isTable: boolean
  /** Whether a row changes only the fields that have a column, so that required ones need none. */
  readonly merges: boolean
  /** Whether the keys are the numbers of the rows, which follow the inputs of the columns. */
  readonly isNumbered: boolean
  /** The columns of the key. Empty: those that `weft query` writes. */
  readonly key: ReadonlyArray<string>
  readonly ignore: ReadonlyArray<string>
  /** Gets each of `ignore` that the file has. */
  readonly found: Set<string>
  /** The field for a column of another name. */
  readonly rename: ReadonlyArray<readonly [column: string, field: string]>
}

/** What a column stands for, if its name alone does not say it. */
export interface Meaning {
  /** The name to use instead. Empty for a column that is to be ignored. */
  readonly name: string
  /** The names that lead to it within a JSON object. */
  readonly steps?: ReadonlyArray<string>
  /** Whether it is only the key, even though a field has its name. */
  readonly isKey?: true
}

/** Has the position of the column for each field, or the columns of a nested struct. */
type Fields = Map<string, number | Fields>

/** So `Is Active` and `is_active` both name the field `isActive`. */
export const folded = (name: string): string =>
  name
    .normalize("NFKC")
    .toLowerCase()
    .replaceAll(/[\s_-]/g, "")

/** Finds a name that is spelled just so, or else the only one that is similar. */
export const indexIn = (names: ReadonlyArray<string>, name: string): number => {
  if (names.includes(name)) return names.indexOf(name)
  const similar = names.filter((each) => folded(each) === folded(name))
  return similar.length === 1 ? names.indexOf(similar[0]!) : -1
}

/** Spells the steps of a path as the fields do. A step that names no field stays as it is. */
const pathIn = (fields: ReadonlyArray<Field>, [step, ...rest]: ReadonlyArray<string>): ReadonlyArray<string> => {
  if (step === undefined) return []
  const names = fields.map(({ name }) => name)
  const field = fields[indexIn(names, step)]
  return field === undefined ? [step, ...rest] : [field.name, ...pathIn(field.fields(), rest)]
}

const listOf = (names: ReadonlyArray<string>): string =>
  names.slice(0, 20).map(quoted).join(", ") + (names.length > 20 ? ", …" : "")

const isBlank = (input: unknown): boolean => input instanceof Cell && input.text === ""

const isAllBlank = (input: unknown): boolean =>
  isObject(input) ? Object.values(input).every(isAllBlank) : isBlank(input)

const nested = (path: ReadonlyArray<string>, input: unknown): unknown =>
  path.reduceRight((inner, name) => ({ [name]: inner }), input)

const mayLack = (columns: Fields, fields: ReadonlyArray<Field>): boolean =>
  fields.length === 0 ||
  fields.some(({ fields: below, hasRest, name }) => {
    const inner = columns.get(name)
    return inner === undefined || (typeof inner !== "number" && (hasRest() || mayLack(inner, below())))
  })

export class Columns {
  readonly names: ReadonlyArray<string>
  /** How many columns are known by their name. */
  matches = 0
  /** Why these are not the columns of the map. */
  readonly lacks: string | undefined
  /** Why they can't be used, although they have all that the map needs. */
  conflict: string | undefined
  /** The columns for which the map has no field. */
  readonly leftOut: Array<string> = []
  /** Whether a stored value may have parts for which there is no column. */
  readonly isPartial: boolean = false
  /** The required fields without a column. */
  required: ReadonlyArray<string> = []
  private readonly wanted: Wanted
  private readonly meanings: ReadonlyArray<Meaning | undefined>
  private readonly key: ReadonlyArray<number>
  private readonly fields: Fields = new Map()
  /** The path of each column that is a part of the value, by its position. */
  private readonly paths = new Map<number, ReadonlyArray<string>>()
  /** The position of the column that has the whole value. */
  private whole: number | undefined
  private readonly valueFrom: (inputs: ReadonlyArray<unknown>) => unknown

  constructor(names: ReadonlyArray<string>, wanted: Wanted, meanings: ReadonlyArray<Meaning | undefined> = []) {
    this.names = names
    this.meanings = meanings
    this.wanted = wanted
    const known = wanted.value.fields.map(({ name }) => name)
    const hasOptions = wanted.isNumbered || wanted.key.length + wanted.rename.length + wanted.ignore.length > 0
    if (!wanted.isTable && !hasOptions && names.join() === "key,value") {
      this.key = [0]
      this.paths.set(1, [])
      // `weft range` prints the whole value. `weft query` prints its fields, and `value` may be the only one.
      this.valueFrom = ([, value]) => (known.includes("value") ? new Readings([value, { value }], 0) : value)
      return
    }
    const ofKey = wanted.key.map((name) => indexIn(names, name))
    this.key = wanted.isNumbered ? [names.length] : ofKey.length > 0 ? ofKey : this.keyOfQuery(known)
    this.matches += this.key.filter((at) => at in names).length
    const lacksValue = this.assignValue(known)
    const lacksKey =
      this.key.length === 0
        ? "Nothing says which column is the key. Name it with --key, or add --number-rows if no column is unique"
        : wanted.key.flatMap((name, i) => (ofKey[i] === -1 ? `There is no column ${quoted(name)} for the key` : []))[0]
    this.lacks = (lacksKey ?? lacksValue)?.concat(`. The columns are ${listOf(names)}`)
    this.valueFrom = this.whole === undefined ? this.objectOf(this.fields, []) : (inputs) => inputs[this.whole!]
    this.isPartial =
      wanted.merges && this.whole === undefined && (wanted.value.hasRest() || mayLack(this.fields, wanted.value.fields))
  }

  /** `key`, or `key1`, `key2` and so on. A field of that name need not be the key. */
  private keyOfQuery(known: ReadonlyArray<string>): ReadonlyArray<number> {
    const names = this.names.map((name, at) => this.meanings[at]?.name ?? name)
    const find = (name: string) =>
      indexIn(known, name) === -1
        ? indexIn(names, name)
        : this.meanings.findIndex((meaning) => meaning?.isKey && meaning.name === name)
    const parts: Array<number> = []
    while (find(`key${parts.length + 1}`) !== -1) parts.push(find(`key${parts.length + 1}`))
    return find("key") === -1 ? parts : [find("key")]
  }

  /** Returns what is missing. */
  private assignValue(known: ReadonlyArray<string>): string | undefined {
    const { found, ignore, isNumbered, isTable, key, merges, rename, value } = this.wanted
    const renamed = rename.map(([column]) => column)
    const others: Array<readonly [number, string, ReadonlyArray<string>]> = []
    for (const [at, column] of this.names.entries()) {
      const meaning = this.meanings[at]
      const ignored = ignore[indexIn(ignore, column)]
      if (ignored !== undefined) found.add(ignored)
      if ((isTable && (meaning?.name ?? column) === "") || meaning?.isKey || ignored !== undefined) continue
      const newName = rename[indexIn(renamed, column)]?.[1]
      const name = newName ?? meaning?.name ?? column
      const steps = newName === undefined ? meaning?.steps : undefined
      const split = indexIn(known, name) === -1 ? name.split(".", maxValueDepth + 1) : [name]
      const path = pathIn(value.fields, steps ?? split)
      if (known.includes(path[0]!)) this.assign(at, path)
      else if (!this.key.includes(at))
        others.push([at, name, steps ?? (isTable || newName === undefined ? [name] : split)])
    }
    this.matches += this.paths.size
    const takesAnyName = known.length === 0 ? this.accepts([], {}) : value.hasRest()
    const needsOneColumn = known.length === 0 && !takesAnyName
    // In other lines of the same file, `value` may be one name among several.
    const mayBeField = takesAnyName && !isTable && (isNumbered || key.length > 0)
    const isNamedValue = !mayBeField && others.some(([, name]) => folded(name) === "value")
    if (this.paths.size === 0 && others.length === 1 && (isNamedValue || needsOneColumn)) {
      this.whole = others[0]![0]
      this.paths.set(this.whole, [])
      return undefined
    }
    if (needsOneColumn)
      return "The values of the map have no fields, so it takes one column besides the key. Leave out others with --ignore"
    for (const [at, , path] of others) takesAnyName ? this.assign(at, path) : this.leftOut.push(this.names[at]!)
    const absent = value.fields.filter(({ name }) => !this.fields.has(name))
    if (absent.length > 0 && this.leftOut.length > 0)
      this.conflict ??= `The map has no field ${listOf(this.leftOut)}, and no column has ${listOf(absent.map(({ name }) => name))}. Add --rename COLUMN=FIELD, or --ignore COLUMN`
    this.required = absent.filter(({ isRequired }) => isRequired).map(({ name }) => name)
    // A title has no field, and numbered rows need no column for their key.
    const isTitle = isTable && isNumbered && known.length > 0 && this.matches === 0
    const required = isTitle ? known : merges && this.paths.size > 0 ? [] : this.required
    if (required.length === 0) return undefined
    return `There is no column for ${listOf(required)}${this.leftOut.length > 0 ? ". If it has another name, add --rename COLUMN=FIELD" : ""}`
  }

  private assign(at: number, path: ReadonlyArray<string>): void {
    const twice = () => void (this.conflict ??= `Several columns have the field ${quoted(path.join("."))}`)
    let fields = this.fields
    for (const name of path.slice(0, -1)) {
      const inner = fields.get(name) ?? new Map()
      if (typeof inner === "number") return twice()
      fields.set(name, inner)
      fields = inner
    }
    if (fields.has(path.at(-1)!)) return twice()
    fields.set(path.at(-1)!, at)
    this.paths.set(at, path)
  }

  private jsonAt(path: ReadonlyArray<string>, input: unknown) {
    return this.wanted.value.toJson(nested(path, input))
  }

  private accepts(path: ReadonlyArray<string>, input: unknown): boolean {
    return Result.isSuccess(this.jsonAt(path, input))
  }

  /** A nested struct whose cells are all empty is absent, if it may be. */
  private objectOf(fields: Fields, path: ReadonlyArray<string>): (inputs: ReadonlyArray<unknown>) => unknown {
    const parts = Array.from(fields, ([name, at]) => ({
      name,
      from: typeof at === "number" ? (inputs: ReadonlyArray<unknown>) => inputs[at] : this.objectOf(at, [...path, name])
    }))
    // Copying is fast, and a field named `__proto__` stays a field.
    const template: Readonly<Record<string, unknown>> = Object.fromEntries(parts.map(({ name }) => [name, null]))
    const mayBeAbsent =
      this.wanted.isTable &&
      (path.length > 0 || this.wanted.value.fields.length > 0) &&
      this.accepts(path, new Cell(""))
    return (inputs) => {
      const object = { ...template }
      for (const { from, name } of parts) object[name] = from(inputs)
      return mayBeAbsent && isAllBlank(object) ? new EmptyCells(object) : object
    }
  }

  /** `inputs` has one input of `TypedText` for each column. */
  keyOf(inputs: ReadonlyArray<unknown>): unknown {
    const partAt = (at: number) => (Number.isSafeInteger(inputs[at]) ? new Cell(String(inputs[at])) : inputs[at])
    return this.key.length === 1 ? partAt(this.key[0]!) : this.key.map(partAt)
  }

  valueOf(inputs: ReadonlyArray<unknown>): unknown {
    return this.valueFrom(inputs)
  }

  hasBlankKey(inputs: ReadonlyArray<unknown>): boolean {
    return this.key.every((at) => isBlank(inputs[at]))
  }

  /** Whether the column is a part of the key or the value. */
  isUsed(at: number): boolean {
    return this.paths.has(at) || this.key.includes(at)
  }

  /** Whether the column makes a field that no Schema describes. */
  hasNoSchema(at: number): boolean {
    return at !== this.whole && !this.wanted.value.fields.some(({ name }) => name === this.paths.get(at)?.[0])
  }

  /** Whether the column can have this very text. Any key can. */
  takesText(at: number, text: string): boolean {
    const path = this.paths.get(at)
    return path === undefined || this.accepts(path, text)
  }

  /** Whether the column takes a cell with this word, but not as text. */
  readsAsNull(at: number, text: string): boolean {
    const path = this.paths.get(at)
    if (path === undefined) return false
    const cell = new Cell(text, new Notation())
    return (
      this.accepts(path, cell) && JSON.stringify(this.jsonAt(path, text)) !== JSON.stringify(this.jsonAt(path, cell))
    )
  }

  /** Names the column with a part of the key. Without a path, names all its columns. */
  ofKey([part]: Path = []): string {
    const columns = this.key.length > 1 && typeof part === "number" ? this.key.slice(part, part + 1) : this.key
    return (columns.length === 0 ? this.key : columns).map((at) => this.names[at] ?? "(number)").join(", ")
  }

  /** Returns the column with a part of the value, and the path within its cell. */
  ofValue(path: Path): { readonly column?: string; readonly rest: Path } {
    for (const [at, own] of this.paths)
      if (own.every((name, i) => name === path[i])) return { column: this.names[at]!, rest: path.slice(own.length) }
    return { rest: path }
  }
}
