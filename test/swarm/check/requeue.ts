/**
 * The model of an interrupted take. If its commit has only removed items and added to counters, Weft undoes that in a
 * second commit. Other calls may run between the two, and find the items missing (docs/internals/GUARANTEES.md).
 *
 * This works on the JSON of any kind whose items keep their places: a removed one is absent, or `null` in an array.
 */
import { Predicate } from "effect"

type Path = ReadonlyArray<string>

/** One part of the second commit. */
export type Undo = { readonly path: Path; readonly item: unknown } | { readonly path: Path; readonly added: number }

const isContainer = (part: unknown): part is Record<string, unknown> => typeof part === "object" && part !== null

/** Returns what undoes a change. A part that can't be undone is `undefined`. */
export const undosOf = (before: unknown, after: unknown, path: Path = ["data"]): Array<Undo | undefined> => {
  if (before === after) return []
  if (Predicate.isNullish(after)) return Predicate.isNullish(before) ? [] : [{ path, item: before }]
  if (Predicate.isNumber(after)) return [{ path, added: after - Number(before ?? 0) }]
  if (!isContainer(after)) return [undefined]
  const old = isContainer(before) ? before : {}
  return Object.keys({ ...old, ...after }).flatMap((name) => undosOf(old[name], after[name], [...path, name]))
}

/** Returns the JSON after the second commit, or `undefined` if the place of an item is taken. */
export const requeue = (json: string, undos: ReadonlyArray<Undo>): string | undefined => {
  const root = { data: JSON.parse(json) }
  for (const undo of undos) {
    const parent = undo.path.slice(0, -1).reduce<Record<string, any>>((part, name) => (part[name] ??= {}), root)
    const name = undo.path.at(-1)!
    if ("added" in undo) parent[name] = (parent[name] ?? 0) - undo.added
    else if (Predicate.isNullish(parent[name])) parent[name] = undo.item
    else return undefined
  }
  return JSON.stringify(root.data)
}
