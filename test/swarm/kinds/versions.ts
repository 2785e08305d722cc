/**
 * The swarm's model of `getVersioned` and `compareAndSet`, for maps and refs. The model has no versions. But no value
 * is written twice, so a version is current as long as the key still has the value that was read with it.
 */
import { Effect } from "effect"
import type { Lifetime } from "./arguments.ts"
import { fails, type Model, type Work } from "./Kind.ts"
import { textOf, type Value } from "./schemas.ts"
import * as Table from "./Table.ts"

interface Versioned {
  readonly value: Value
  readonly version: number
}

/** What each handle has last read, by key. */
const lastRead = new WeakMap<object, Map<number, Versioned | undefined>>()

/** Keeps the version for `withVersion`, and returns the value. */
export const keepVersion = (handle: object, key: number, read: Work<Versioned | undefined>): Work =>
  Effect.map(read, (found) => {
    lastRead.set(
      handle,
      (lastRead.get(handle) ?? new Map()).set(key, found && { ...found, value: textOf(found.value) })
    )
    return found?.value
  })

/** Calls `compareAndSet` with the version that was last read. The result tells the model which value that was. */
export const withVersion = (handle: object, key: number, compareAndSet: (version: number | "empty") => Work): Work => {
  const found = lastRead.get(handle)?.get(key)
  return Effect.map(compareAndSet(found?.version ?? "empty"), (isSet) => ({ expected: found?.value, isSet }))
}

export const getVersioned = (model: Model<Table.Table>, key: number) => {
  const value = Table.get(model, key)
  return value !== undefined && model.isOwn(value) ? fails("InvalidInput") : value
}

export const compareAndSet = (model: Model<Table.Table>, key: number, value: string, lifetime: Lifetime) => {
  const { expected, isSet: wasSet } = (model.observed ?? {}) as { expected?: string | null; isSet?: boolean }
  const isCurrent = expected === undefined ? model.choose(2) === 0 : expected === (Table.get(model, key) ?? null)
  const isRewritten = model.circumstances.mayRewrite && expected !== null && wasSet === false
  const isSet = isCurrent && !isRewritten
  if (isSet) Table.replace(model, key, value, lifetime)
  return { expected, isSet }
}
