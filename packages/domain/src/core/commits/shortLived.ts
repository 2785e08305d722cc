/**
 * Allocates the per-key objects of commits and reads so that V8 frees them early. Pure.
 *
 * The objects are copies of a template, not literals. If a garbage collection once finds most objects of a literal
 * alive, V8 allocates all later ones in the old generation ("pretenuring"). That happens during a large commit. Dead
 * objects there keep their keys and values until a full collection, which adds 150 MB to the peak of a bulk load. V8
 * pretenures neither copies nor instances of classes.
 */
import type { Key } from "../keys/Key.ts"
import type { Value } from "../values/Value.ts"
import type { Cell, Delete, Entry, KeyChange, Set } from "./Commit.ts"
import type { Version } from "./Version.ts"

const cellTemplate = { value: undefined, version: 0 }
const entryTemplate = { key: "", cell: undefined }
const changeTemplate = { key: "", before: undefined, after: undefined }
const setTemplate = { _tag: "Set", key: "", value: undefined } as const
const deleteTemplate = { _tag: "Delete", key: "" } as const
const recordTemplate = { key: "", value: undefined }
const pairTemplate: ReadonlyArray<unknown> = [undefined, undefined]

export const makeCell = (value: Value, version: Version): { -readonly [K in keyof Cell]: Cell[K] } => ({
  ...cellTemplate,
  value,
  version
})

export const makeEntry = (key: Key, cell: Cell): Entry => ({ ...entryTemplate, key, cell })

export const makeChange = (key: Key, before: Cell | undefined, after: Cell | undefined): KeyChange => ({
  ...changeTemplate,
  key,
  before,
  after
})

export const makeSet = (key: Key, value: Value): Set => ({ ...setTemplate, key, value })

export const makeDelete = (key: Key): Delete => ({ ...deleteTemplate, key })

/** An item of a range, or a record of a backup or a move. */
export const makeRecord = <V extends Value | undefined>(key: Key, value: V) => ({ ...recordTemplate, key, value })

export const makePair = <A, B>(first: A, second: B): readonly [A, B] => {
  const pair = pairTemplate.slice()
  pair[0] = first
  pair[1] = second
  // The cast is right, because the array has exactly these two elements.
  return pair as [A, B]
}
