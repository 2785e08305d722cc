/**
 * What every writer of a map must know about its indexes: which generations exist, and where their cells are. `meta` is
 * the key `(name, null)` of the map. The rest of the indexes is in `collections/map/IndexRecords.ts`.
 */
import type { Key } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import type { Value } from "../values/Value.ts"
import { decodeString } from "../values/ValueCodec.ts"

/** The cells of an index for one definition. */
export interface Generation {
  readonly id: number
  readonly name: string
  readonly version: number
  readonly isUnique: boolean
  /** Writers ignore a generation that is `dropping`. */
  readonly state: "building" | "ready" | "dropping"
}

/**
 * The kinds of cells that a generation keeps for an entry of the map. `by`: the entry under an index key. `todo`: the
 * entry has changed, and must still be indexed. `flaw`: the entry shares a unique key with another entry.
 */
export const cellKinds = ["by", "todo", "flaw"] as const

/** The key with which all cells of one kind begin. */
export const cellPrefix = (
  meta: Key,
  kind: (typeof cellKinds)[number] | "build",
  { id, name }: Pick<Generation, "id" | "name">
): Key => meta + encodePart(kind) + encodePart(name) + encodePart(id)

/** The key of the list of generations. The key of each definition begins with it. */
export const generationsKey = (meta: Key): Key => meta + encodePart("indexes")

/** Decodes the list of generations. */
export const generationsOf = (list: Value): ReadonlyArray<Generation> =>
  JSON.parse(decodeString(list.bytes)) as ReadonlyArray<Generation>
