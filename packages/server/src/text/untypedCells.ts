/** Reads a cell that has no Schema. Its whole column has numbers, or JSON, or else text. */
import { type Cell, parseJson, type Reading } from "./input.ts"
import { Notation } from "./Notation.ts"
import { readDecimal, toNumber } from "./numbers.ts"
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

/** Returns an input of JSON, or a `Refusal`. A cell outside a table is a column of its own. */
export const readUntyped = ({ notation: column, text }: Cell, { isObserving, notation: whole }: Reading): unknown => {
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
    column.show("isJson", isJson)
  }
  // Each number may show the separators, even before the column is known to have only numbers.
  const number = type === "number" ? numberIn(text, { isObserving, notation: column }) : undefined
  if (type !== "text" && column.ask("type") === type) return number ?? (isTruth ? /^t/i.test(text) : json)
  return isJson && column.given.hasOneType !== true && column.ask("isJson") === true ? json : text
}
