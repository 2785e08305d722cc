/** Reads a cell that has no Schema. Its whole column has numbers, or JSON, or else text. */
import { type Cell, parseJson, type Reading } from "./input.ts"
import { Notation } from "./Notation.ts"
import { otherSeparators, readDecimal, toNumber } from "./numbers.ts"
import { Refusal } from "./Refusal.ts"

/** A failure of `JSON.parse` takes ten times as long as reading a cell. */
const mayBeJson = /^\s*[{["]|^(?:true|false|null)$/

const mayBeNumber = /^[-−]?[\d.,][\d.,'’\s]*(?:[eE][+-]\d+)?$/

/** Postal codes, telephone numbers, IP addresses and ordinals would lose their spelling. */
const code = /^[-−]?0\d|^\d+(?: \d+)+$|^\d+(?:\.\d+){3}$|[.,]$/

const numberIn = (text: string, reading: Reading): number | Refusal => {
  const decimal = readDecimal(text, false, reading)
  return decimal instanceof Refusal ? decimal : toNumber(decimal, false) || 0
}

const unsettled: Reading = { notation: new Notation(), isObserving: false }

const isNumber = (text: string): boolean => {
  if (!mayBeNumber.test(text) || code.test(text)) return false
  const number = numberIn(text, unsettled)
  return !(number instanceof Refusal) || number.option === "decimal"
}

/** `1,2` and `101,102` may be lists, but `1,05`, `1,000` and `1,234.5` are not. */
const list = /^\d+(?:,(?:[1-9]\d*|0))+$/

/** Returns `undefined` if the column has no numbers after all. */
const numberInColumn = (text: string, reading: Reading): number | Refusal | undefined => {
  const { isObserving, notation: column } = reading
  const number = numberIn(text, reading)
  const { decimal, prefersPoint } = column.given
  if (decimal !== undefined) return number
  if (isObserving && number instanceof Refusal && number.reason === otherSeparators) column.show("type", "text")
  if (isObserving && text.includes(",") && !list.test(text)) column.show("isNoList", true)
  else if (isObserving && list.test(text) && (prefersPoint || /,.*,/.test(text))) column.show("mayBeList", true)
  if (column.ask("mayBeList") && !column.ask("isNoList")) return undefined
  if (!/^\d\d?\.10?$/.test(text)) return number
  if (isObserving) column.show(`spelling of ${Number(text)}`, text)
  if (!column.isOdd(`spelling of ${Number(text)}`, text)) return number
  return new Refusal("may be a number, or a version. Write a Schema to keep it as text", { text, option: "decimal" })
}

/** Returns an input of JSON, or a `Refusal`. A cell outside a table is a column of its own. */
export const readUntyped = (cell: Cell, { isObserving, notation: whole }: Reading): unknown => {
  const { notation: column, stored, text } = cell
  const isPlainNumber = Number.isFinite(Number(text)) && String(Number(text)) === text
  const json = isPlainNumber ? Number(text) : mayBeJson.test(text) ? parseJson(text) : undefined
  const isJson = json !== undefined && !(json instanceof Refusal)
  if (column === undefined) {
    const number = !isJson && isNumber(text) ? numberIn(text, { isObserving, notation: whole }) : undefined
    return isJson && typeof json !== "string" ? json : number instanceof Refusal ? number : text
  }
  if (text === "" || text === "null") return null
  const isTruth = /^(?:true|false)$/i.test(text)
  const type =
    isPlainNumber || isNumber(text)
      ? "number"
      : isTruth
        ? "boolean"
        : isJson && typeof json === "object"
          ? "nested"
          : "text"
  if (isObserving) {
    column.show("type", type)
    if (typeof stored === "string" && /^\d+$/.test(stored)) column.show("type", "text")
    column.show("isJson", isJson)
  }
  // Each number may show the separators, even before the column is known to have only numbers.
  const number = type === "number" ? numberInColumn(text, { isObserving, notation: column }) : undefined
  if (typeof stored === "string" && (stored === text || (type === "number" && mayBeNumber.test(stored)))) return text
  if (type !== "text" && column.ask("type") === type && (type !== "number" || number !== undefined))
    return number ?? (isTruth ? /^t/i.test(text) : json)
  if (isJson && typeof stored !== "string" && JSON.stringify(stored) === text) return json
  return isJson && column.given.hasOneType !== true && column.ask("isJson") === true ? json : text
}
