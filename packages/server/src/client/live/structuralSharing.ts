/**
 * Structural sharing for live queries: keeps the identity of the unchanged parts of a result.
 *
 * Each result is decoded anew, so all its objects are new, and React would render all rows when one has changed. These
 * functions put the objects of the earlier result in the place of equal new ones. Libraries for that, such as
 * TanStack's, don't recognize a row that has moved.
 */
// oxlint-disable-next-line no-restricted-imports -- these hashes are neither stored nor sent
import * as Hash from "effect/Hash"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { isSameValue } from "@weft/domain/internal/client"

/** The maximum number of rows that are compared for one hash. More could make the search quadratic. */
const maxCandidates = 8

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null

/** Whether an object is plain data, fully described by its enumerable fields. */
const isRecord = (value: object): boolean =>
  Object.getPrototypeOf(value) === Object.prototype || Option.isOption(value) || Schema.isSchema(value.constructor)

const isSame = (a: unknown, b: unknown): boolean => isSameValue(a, b, "exact")

/** Returns `rows` with the objects of `earlier` for those that are unchanged, wherever they were. Costs O(n). */
export const withUnchangedRows = <A>(earlier: ReadonlyArray<A>, rows: ReadonlyArray<A>): ReadonlyArray<A> => {
  let byHash: Map<number, Array<number>> | undefined
  let next = 0
  const indexOf = (row: A) => {
    if (isSame(earlier[next], row)) return next
    byHash ??= indexesByHash(earlier)
    return byHash.get(Hash.hash(row))?.find((index) => isSame(earlier[index], row))
  }
  return rows.map((row) => {
    const index = isObject(row) ? indexOf(row) : undefined
    if (index === undefined) return row
    next = index + 1
    return earlier[index]!
  })
}

const indexesByHash = (rows: ReadonlyArray<unknown>): Map<number, Array<number>> => {
  const byHash = new Map<number, Array<number>>()
  for (const [index, row] of rows.entries()) {
    const hash = Hash.hash(row)
    const indexes = byHash.get(hash) ?? []
    if (indexes.length < maxCandidates) byHash.set(hash, [...indexes, index])
  }
  return byHash
}

/** Returns a value that was just decoded, with all its unchanged parts taken from `earlier`. It changes `decoded`. */
export const withUnchangedParts = <A>(earlier: unknown, decoded: A, visited = new Set<unknown>()): A => {
  if (isSame(earlier, decoded)) return earlier as A // equal values have the same type
  if (!isObject(earlier) || !isObject(decoded) || visited.has(decoded)) return decoded
  visited.add(decoded)
  // `Reflect.set` leaves a frozen object as it is.
  if (Array.isArray(earlier) && Array.isArray(decoded)) {
    for (const [i, row] of withUnchangedRows(earlier, decoded).entries())
      Reflect.set(decoded, i, row === decoded[i] ? withUnchangedParts(earlier[i], row, visited) : row)
  } else if (isRecord(decoded)) {
    for (const [name, field] of Object.entries(decoded))
      Reflect.set(decoded, name, withUnchangedParts(earlier[name], field, visited))
  }
  return decoded
}
