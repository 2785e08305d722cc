/**
 * Finds the names that a workflow's code has given to its waits, from their labels (`entries.ts`). A *wait name* is a
 * kind and such a name, as in `sleep month 3` or `child A17`. Pure.
 */
import { choiceOf, prefixes } from "./entries.ts"

export const waitKinds = ["step", "sleep", "signal", "race", "child", "item"] as const
export type WaitKind = (typeof waitKinds)[number]

/** `Activity.raceAll` puts this before the name of its race. */
const activityRace = "Activity/"

/** Returns the kind of the wait with this label, and its name without Effect's prefix or the attempt. */
export const partsOf = (label: string): readonly [WaitKind, string] => {
  const name = choiceOf(label)
  if (name.startsWith(prefixes.clock)) return ["sleep", name.slice(prefixes.clock.length)]
  if (label.startsWith("step ")) return ["step", name]
  for (const kind of ["race", "child", "item"] as const)
    if (name.startsWith(prefixes[kind])) return [kind, name.slice(prefixes[kind].length)]
  return ["signal", name]
}

export const waitNameOf = (label: string): string => partsOf(label).join(" ")

/**
 * Returns a name with and without the suffix ` (for LABEL)` that Weft appends inside a compensation. Both are needed,
 * because a user's own name may end in the same way.
 */
export const withPlainName = (name: string) => [
  name,
  name.replace(/ \(for (step|signal|owned|detached|finalizers) .*\)$/, "")
]

/**
 * Returns the spellings of the name that the code has given to a step, a sleep, a signal or a race. For a child it is
 * the name of its workflow, and for an item that of its queue.
 */
export const givenNamesOf = (label: string): ReadonlyArray<string> => {
  const [kind, name] = partsOf(label)
  if (kind === "child" || kind === "item") return [name.slice(0, name.lastIndexOf("/"))]
  const isOfActivities = kind === "race" && name.startsWith(activityRace)
  return [...withPlainName(name), ...(isOfActivities ? withPlainName(name.slice(activityRace.length)) : [])]
}
