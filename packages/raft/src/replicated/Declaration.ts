/**
 * The declaration of an application's release describes its replicated objects: their Schemas, initial states and
 * settings. That is everything that decides the result of a command, except the code of its function. Declarations are
 * in the log, as JSON.
 *
 * During a deploy, the nodes of a cluster run different releases. Each node must apply a command as all others do, or
 * their states would drift apart. So the nodes compare their declarations before the log gets a command that only some
 * of them understand. This file has the comparison, and `Agreement.ts` the protocol.
 */
import * as Predicate from "effect/Predicate"
import { conflict, isSame, REQUIRED_FIELD, type Shape } from "./Shape.ts"

export type Settings = Readonly<Record<string, string | number | boolean | undefined>>

export interface CommandDeclaration {
  readonly payload: Shape
  readonly success: Shape
  readonly error: Shape
}

export interface ObjectDeclaration {
  readonly state: Shape
  /** The digest of the initial state. */
  readonly initial: number
  readonly settings: Readonly<Record<string, string>>
  readonly commands: Readonly<Record<string, CommandDeclaration>>
}

export interface Declaration {
  /** The limits of sessions. They decide whether a node applies a command. */
  readonly limits: Readonly<Record<string, string>>
  readonly objects: Readonly<Record<string, ObjectDeclaration>>
}

/** Makes a record with sorted keys, so that equal declarations have the same JSON. */
export const sorted = <A>(entries: Iterable<readonly [string, A]>): Readonly<Record<string, A>> =>
  Object.fromEntries([...entries].toSorted(([a], [b]) => (a < b ? -1 : 1)))

/** JSON has no `Infinity`, so the values become strings. */
export const declaredSettings = (settings: Settings): Readonly<Record<string, string>> =>
  sorted(Object.entries(settings).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]])))

/** Like `record[name]`, also for a name such as "constructor". */
export const entryOf = <A>(record: Readonly<Record<string, A>> | undefined, name: string): A | undefined =>
  record !== undefined && Object.hasOwn(record, name) ? record[name] : undefined

/** A difference that keeps a release from starting, and what the author of the release can do instead. */
export interface Conflict {
  readonly what: string
  readonly advice: string
}

const advices = {
  limits: "A new release must keep the limits of the cluster",
  object:
    "A new release may leave out an object only after its `drop`. " +
    "If that has happened, this node has missed it: start it once with the previous release, until it has caught up",
  command: "A new release must keep each command, even an unused one, because the log may contain it",
  schema: "A new release must keep this command as it was, and can add one with a new name",
  state: "A new release must keep this object as it was, and can add one with a new name and move the data",
  initial: "A new release must keep `initial`, and can change the state with a command",
  field: "A new field must be optional, and have no default"
}

const withAdvice = (what: string | undefined, advice: string): ReadonlyArray<Conflict> =>
  what === undefined ? [] : [{ what, advice: what.endsWith(REQUIRED_FIELD) ? advices.field : advice }]

const settingConflicts = (old: Settings, next: Settings, owner: string, advice: string): ReadonlyArray<Conflict> =>
  Object.keys({ ...old, ...next })
    .filter((name) => old[name] !== next[name])
    .map((name) => ({
      what: `${name} of ${owner} is ${next[name] ?? "not set"}, but ${old[name] ?? "not set"} in the cluster`,
      advice
    }))

const objectConflicts = (name: string, old: ObjectDeclaration, next: ObjectDeclaration | undefined) => {
  if (next === undefined) return withAdvice(`the object ${name} is missing`, advices.object)
  const inCommands = Object.entries(old.commands).flatMap(([command, schemas]) => {
    const own = entryOf(next.commands, command)
    if (own === undefined) return withAdvice(`the command ${name}.${command} is missing`, advices.command)
    const parts = ["payload", "success", "error"] as const
    return parts.flatMap((part) =>
      withAdvice(conflict(schemas[part], own[part], `${name}.${command}: ${part}`), advices.schema)
    )
  })
  const inState = withAdvice(conflict(old.state, next.state, `${name}: state`), advices.state)
  // If the state has another type, the object needs a new name. No advice for its commands or `initial` would help.
  if (inState[0]?.advice === advices.state) return inState
  return [
    ...inState,
    ...withAdvice(old.initial === next.initial ? undefined : `${name} has a different initial state`, advices.initial),
    ...settingConflicts(old.settings, next.settings, name, advices.state),
    ...inCommands
  ]
}

/** Returns why a node with the declaration `next` can't apply a log that was written under `old`. Empty if it can. */
export const conflicts = (old: Declaration, next: Declaration): ReadonlyArray<Conflict> => [
  ...settingConflicts(old.limits, next.limits, "the limits", advices.limits),
  ...Object.entries(old.objects).flatMap(([name, object]) => objectConflicts(name, object, entryOf(next.objects, name)))
]

const isCompatible = (next: Declaration | undefined, old: Declaration): boolean =>
  next !== undefined && conflicts(old, next).length === 0

/**
 * Chooses the next declaration of a cluster among those of its members. `undefined` in `members`: that member has
 * announced none yet. The first declaration is the one with which most members are compatible. A later one must be
 * compatible with all of them.
 */
export const successor = (
  agreed: Declaration | undefined,
  members: ReadonlyArray<Declaration | undefined>
): Declaration | undefined => {
  const candidates = members.filter(Predicate.isNotUndefined)
  const compatibleCount = (candidate: Declaration) => members.filter((member) => isCompatible(member, candidate)).length
  if (agreed === undefined) return candidates.toSorted((a, b) => compatibleCount(b) - compatibleCount(a))[0]
  return candidates.find(
    (next) => !isSame(next, agreed) && isCompatible(next, agreed) && compatibleCount(next) === members.length
  )
}
