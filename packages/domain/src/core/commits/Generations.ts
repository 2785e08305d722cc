/**
 * What every writer of a map must know about its indexes: which generations exist, and where their cells are. `meta` is
 * the key `(name, null)` of the map. The rest of the indexes is in `collections/map/IndexRecords.ts`.
 */
import type { Key } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import type { Value } from "../values/Value.ts"
import { decodeString } from "../values/ValueCodec.ts"

/** The cells of an index or a total for one definition. */
export interface Generation {
  readonly id: number
  readonly name: string
  readonly version: number
  readonly isUnique: boolean
  /** Absent for an index. */
  readonly isTotal?: true | undefined
  /** Writers ignore a generation that is `dropping`. */
  readonly state: "building" | "ready" | "dropping"
}

/**
 * The kinds of cells that a generation keeps for an entry of the map. `by`: the entry under an index key. `todo`: the
 * entry has changed, and must still be indexed. `flaw`: the entry shares a unique key with another entry.
 */
const indexKinds = ["by", "todo", "flaw"] as const

/** The kinds of cells that only a total has: the counters of each key, and what each entry has added to them. */
const totalKinds = ["totalShare", "totalCount", "totalSum"] as const

type CellKind = (typeof indexKinds)[number] | (typeof totalKinds)[number]

/** Returns the kinds of cells that follow from the entries of the map. */
export const cellKindsOf = ({ isTotal }: Generation): ReadonlyArray<CellKind> =>
  isTotal === true ? [...totalKinds, "todo"] : indexKinds

const totalPrefixes = totalKinds.map((kind) => encodePart(null) + encodePart(kind))

/** Whether a key is that of a counter or a share of a total. The name of its map ends with the first zero byte. */
export const isOfTotal = (key: Key): boolean => {
  const afterName = key.indexOf("\0") + 1
  return totalPrefixes.some((prefix) => key.startsWith(prefix, afterName))
}

/** The key with which all cells of one kind begin. */
export const cellPrefix = (meta: Key, kind: CellKind | "build", { id, name }: Pick<Generation, "id" | "name">): Key =>
  meta + encodePart(kind) + encodePart(name) + encodePart(id)

/** The key of the list of generations. The key of each definition begins with it. */
export const generationsKey = (meta: Key): Key => meta + encodePart("indexes")

/** Decodes the list of generations. */
export const generationsOf = (list: Value): ReadonlyArray<Generation> =>
  JSON.parse(decodeString(list.bytes)) as ReadonlyArray<Generation>
