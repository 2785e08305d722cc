/** What a person has typed, before a Schema gives it a meaning: JSON in which any part may be a `Cell`. */
import { mayBeRounded } from "@weft/domain/core/values/rounding"
import { Notation } from "./Notation.ts"
import { Refusal } from "./Refusal.ts"

/** Text without quotes or a type: a cell of a table, or a field of a form. */
export class Cell {
  readonly text: string
  /** That of its column. Default: that of the whole input. */
  readonly notation: Notation | undefined
  /** The JSON that it overwrites. */
  readonly stored: unknown

  constructor(text: string, notation?: Notation, stored?: unknown) {
    this.stored = stored
    this.text = text
    this.notation = notation
  }
}

/** Several readings of one text. The first that gives a value of the Schema counts. */
export class Readings {
  readonly inputs: ReadonlyArray<unknown>
  /** The index of the input whose refusal explains best why none does. */
  readonly likeliest: number

  constructor(inputs: ReadonlyArray<unknown>, likeliest: number) {
    this.inputs = inputs
    this.likeliest = likeliest
  }
}

/** A part of a stored value that the input leaves as it is. Its JSON needs no conversion. */
export class Kept {
  readonly json: unknown

  constructor(json: unknown) {
    this.json = json
  }
}

/** A number of a JSON text whose digits may say more than JavaScript keeps. */
export class LongNumber {
  readonly text: string

  constructor(text: string) {
    this.text = text
  }
}

/** To JSON, `1.000` is 1. A person may mean a thousand. */
export const mayBeThousands: RegExp = /^-?[1-9]\d{0,2}\.\d\d0$/

const keepDigits = (_: string, value: unknown, { source = "" }: { readonly source?: string } = {}): unknown =>
  typeof value === "number" && (mayBeRounded.test(source) || mayBeThousands.test(source))
    ? new LongNumber(source)
    : value

export const tooDeep: Refusal = new Refusal("The value is nested too deeply")

/** Code that walks a value recurses. No value that a store accepts has JSON of this depth. */
const maxDepth = 1024

const isTooDeep = (text: string): boolean => {
  let [depth, isInString] = [0, false]
  for (let i = 0; i < text.length && depth <= maxDepth; i++) {
    const character = text[i]
    if (character === "\\") i++
    else if (character === '"') isInString = !isInString
    else if (!isInString && (character === "[" || character === "{")) depth++
    else if (!isInString && (character === "]" || character === "}")) depth--
  }
  return depth > maxDepth
}

/** Parses JSON without rounding its numbers. Returns an input, or a `Refusal`. */
export const parseJson = (text: string): unknown => {
  if (text.length > maxDepth && isTooDeep(text)) return tooDeep
  try {
    // A reviver makes parsing several times slower.
    return mayBeRounded.test(text) || /\.000\b/.test(text) ? JSON.parse(text, keepDigits) : JSON.parse(text)
  } catch (error) {
    // The error's own message may quote the text, and a secret in it.
    const position = /at position (\d+)/.exec(String(error))?.[1]
    const where = position === undefined ? "" : ` at character ${Number(position) + 1}`
    return new Refusal(`It is not valid JSON${where}: names and text need double quotes`, { isMismatch: true })
  }
}

/** An argument of a command is JSON, or else a string, or else a cell. So `5` is a number, unless only a string fits. */
export const argument = (text: string): unknown => {
  const json = parseJson(text)
  // JSON with a type tag that does not match is a mistake, and no plain string.
  if (!(json instanceof Refusal) && text.includes('"$weft"')) return json
  // A hash such as 12e3456 only looks like a number.
  if (json instanceof LongNumber && !Number.isFinite(Number(text))) return new Readings([text, new Cell(text)], 1)
  if (mayBeThousands.test(text.trim())) return new Cell(text)
  return new Readings([json, text, new Cell(text)], /^\s*["{[]/.test(text) ? 0 : 2)
}

export const isObject = (input: unknown): input is Readonly<Record<string, unknown>> =>
  typeof input === "object" && input !== null && Object.getPrototypeOf(input) === Object.prototype

const wrappers = new Set(["$oid", "$date", "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal"])

/** MongoDB's Extended JSON wraps a value in the name of its type, as in `{"$date":{"$numberLong":"0"}}`. */
export const unwrapped = (input: unknown): unknown => {
  const [name, other] = isObject(input) ? Object.keys(input) : []
  if (name === undefined || other !== undefined || !wrappers.has(name)) return input
  const inner = Object(input)[name]
  if (name === "$oid" || (name === "$date" && typeof inner === "string")) return inner
  if (name === "$date") return new Date(Number(inner?.["$numberLong"] ?? inner)).toJSON() ?? input
  return typeof inner === "string" ? new Cell(inner, extendedJson) : input
}

const extendedJson = new Notation({ decimal: "point" })

/** What a converter needs beside its input. */
export interface Reading {
  readonly notation: Notation
  /** Whether the input is read only for what it shows of the notation. */
  readonly isObserving: boolean
}

/** Converts an input to the JSON of a Schema, or returns a `Refusal`. */
export type Convert = (input: unknown, reading: Reading) => unknown

export const readingOf = ({ notation }: Cell, reading: Reading): Reading =>
  notation === undefined || notation === reading.notation ? reading : { notation, isObserving: reading.isObserving }
