/** Reads a file with one JSON object on each line. */
/// <reference lib="es2026.collection" />
import * as Stream from "effect/Stream"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { isObject } from "../../text/input.ts"
import { type Conventions, Notation, parseJson, type Refusal } from "../../text/TypedText.ts"
import type { Input } from "../input.ts"
import { Columns, type Meaning, type Wanted } from "./Columns.ts"
import { partsBy } from "./jsonPaths.ts"
import { blocksOf, lineEnd } from "./lines.ts"
import { mask, masked, type Problem } from "./Problem.ts"
import type { Source, TextRow } from "./Source.ts"

/** The lines of a file usually have few different lists of names. */
const maxKeptColumns = 1000

export const jsonLines = (input: Input, wanted: Wanted, conventions: Conventions, limits: Limits): Source => {
  const kept = new Map<string, Columns>()
  let last: Columns | undefined
  const columnsOf = (names: ReadonlyArray<string>): Columns => {
    if (last?.names.length === names.length && last.names.every((name, i) => name === names[i])) return last
    if (kept.size === maxKeptColumns) kept.clear()
    return (last = kept.getOrInsertComputed(JSON.stringify(names), () => new Columns(names, wanted)))
  }
  const partsOf = partsBy(wanted)
  const columnsOfParts = (parts: ReadonlyArray<Meaning>): Columns => {
    const meanings = parts.map(({ name, steps }) => ({ name, ...(steps && { steps }) }))
    if (kept.size === maxKeptColumns) kept.clear()
    const names = parts.map(({ name }) => name)
    return kept.getOrInsertComputed(JSON.stringify(meanings), () => new Columns(names, wanted, meanings))
  }
  const rowOf = (text: string, line: number): TextRow | Problem => {
    if (!text.trimStart().startsWith("{"))
      return { line, cause: "It is no JSON object. Each line must have one. `jq -c '.[]'` converts an array" }
    const json = parseJson(text)
    if (!isObject(json)) return { line, cause: (json as Refusal).cause }
    if (mask.test(text)) return { line, cause: masked }
    const parts = partsOf?.(json)
    const columns = parts === undefined ? columnsOf(Object.keys(json)) : columnsOfParts(parts)
    const inputs = parts?.map((part) => part.input) ?? Object.values(json)
    const cause = columns.lacks ?? columns.conflict
    return cause === undefined ? { line, columns, inputs } : { line, cause }
  }
  return {
    notations: [new Notation({ ...conventions, prefersPoint: true })],
    rows: Stream.map(blocksOf(input.text, limits), ({ line, text }) =>
      text.split(lineEnd).flatMap((each, i) => (each.trim() === "" ? [] : rowOf(each, line + i)))
    )
  }
}
