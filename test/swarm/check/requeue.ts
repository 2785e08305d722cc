/**
 * The model of an interrupted take. If all writes of its commit are takes, Weft requeues their items in a second commit.
 * Other calls may run between the two, and find the items missing (GUARANTEES-LEASES.md). No other commit is
 * ever reversed.
 *
 * This works on the JSON of any kind whose items keep their places: a removed one is absent, or `null` in an array.
 */
import { Predicate } from "effect"
import { operationName } from "../kinds/kinds.ts"
import type { Operation } from "../plan/Plan.ts"

const takes = new Set([
  ...["take", "takeN", "takeBetween", "poll", "pollUpTo"].map((name) => `DQueue.${name}`),
  ...["take", "takeIfPresent", "takeAll"].map((name) => `TupleSpace.${name}`),
  "DMap.takeFirst",
  "DSet.takeFirst"
])

export const isTake = ({ row }: Operation): boolean => takes.has(operationName(row))

type Path = ReadonlyArray<string>

export interface Taken {
  readonly path: Path
  readonly item: unknown
}

/** Returns the items that takes have removed. */
export const takenBetween = (before: unknown, after: any, path: Path = ["data"]): Array<Taken> => {
  if (Predicate.isNullish(after)) return Predicate.isNullish(before) ? [] : [{ path, item: before }]
  if (typeof before !== "object" || before === null) return []
  return Object.entries(before).flatMap(([name, part]) => takenBetween(part, after[name], [...path, name]))
}

/** Returns the JSON after the second commit. An item whose place is in use again does not return. */
export const requeue = (json: string, taken: ReadonlyArray<Taken>): string => {
  const root = { data: JSON.parse(json) }
  for (const { item, path } of taken) {
    const parent = path.slice(0, -1).reduce<Record<string, any>>((part, name) => (part[name] ??= {}), root)
    parent[path.at(-1)!] ??= item
  }
  return JSON.stringify(root.data)
}
