/**
 * Names the entries of a store's objects in Ceph. Each object has a sorted map of names to values, its omap. Names are
 * latin1 strings. Pure.
 *
 * librados takes the name after which to read as a C string, so no name may contain a zero byte. `cellName` replaces
 * the bytes 0 and 1 by two bytes each. It also ends each name with a byte 1, so that `beforeCell` is a string between
 * the cell and all smaller ones. The order of names is the order of keys.
 */
import type { Key } from "@weft/domain/core/keys/Key"
import { murmur3 } from "@weft/domain/core/keys/murmur3"
import { afterAllKeys } from "./Unflushed.ts"

/** The entry with the state of the store after the last commit. It comes after all log rows. */
export const headName = "m"

/** The entry of the head object that names the process with the writer lease. It comes last. */
export const leaseName = "t"

/** The entry of a log row. */
export const rowName = (seq: number): string => `l${seq.toString(16).padStart(14, "0")}`

/** Reading after this name gives the log from its first row on. */
export const beforeRows = "l"

export const seqOf = (name: string): number => Number.parseInt(name.slice(1), 16)

/** The entry of a shard that says how new its cells are. It comes before them. */
export const shardHeaderName = "a"

const escaped = (key: Key): string =>
  // oxlint-disable-next-line no-control-regex
  key.replace(/[\0\u0001]/g, (byte) => (byte === "\0" ? "\u0001\u0001" : "\u0001\u0002"))

/** The entry of a cell. */
export const cellName = (key: Key): string => `c${escaped(key)}\u0001`

/** Reading after this name gives the cells from `key` on. */
export const beforeCell = (key: Key): string => `c${escaped(key)}`

/** The key of a cell's entry. */
export const keyOf = (name: string): Key =>
  // oxlint-disable-next-line no-control-regex
  name.slice(1, -1).replace(/\u0001([\u0001\u0002])/g, (_, byte) => (byte === "\u0001" ? "\0" : "\u0001"))

/** What the names of all cells in [start, end) begin with. */
export const cellPrefix = (start: Key, end: Key): string => {
  let length = 0
  while (length < start.length && start[length] === end[length]) length++
  // All keys from "ab" up to "ac" begin with "ab".
  if (end.length === length + 1 && end.charCodeAt(length) === start.charCodeAt(length) + 1) length++
  return beforeCell(start.slice(0, length))
}

/**
 * An omap can only be read forwards. So a shard has a sparse index in descending order of keys, between its header and
 * its cells. A hash chooses one in this many cells for it.
 */
export const cellsPerIndexEntry = 16

export const indexPrefix = "b"

const inverted = (bytes: Buffer): Buffer => Buffer.from(bytes.map((byte) => 255 - byte))

/**
 * The name of a key's index entry. Reading after this name gives the index entries of smaller keys. The final `z` sorts
 * after all hex digits, so a key comes after the longer keys that begin with it.
 */
export const indexName = (key: Key): string =>
  key === afterAllKeys ? indexPrefix : `${indexPrefix}${inverted(Buffer.from(key, "latin1")).toString("hex")}z`

export const keyOfIndexName = (name: string): Key => inverted(Buffer.from(name.slice(1, -1), "hex")).toString("latin1")

/** The index entries that are written and removed together with these cells. */
export const indexNamesOf = (cellNames: ReadonlyArray<string>): ReadonlyArray<string> =>
  cellNames.filter((name) => murmur3(name) % cellsPerIndexEntry === 0).map((name) => indexName(keyOf(name)))
