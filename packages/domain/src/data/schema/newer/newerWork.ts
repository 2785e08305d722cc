/**
 * Keeps a worker from running work of which it can't see a part. An old worker would drop the new field of a partial
 * refund, and refund everything. So for a worker, a job, an item or a tuple is undecodable if it has a value in a field
 * that only a newer Schema knows. The worker then leaves it to others, as it leaves all such work.
 *
 * A Schema is newer if the store has registered it later. So a release that has removed a field runs the older work.
 *
 * The worker lacks the newer release's code. That release therefore records its harmless fields (`harmlessFields.ts`)
 * in the `History`, at its first write. A worker reads the history only for work that has more than it sees.
 */
import * as Cause from "effect/Cause"
import type * as Effect from "effect/Effect"
import { onlyNewerKnows, undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { atKey } from "../../../core/keys/KeyDecode.ts"
import type { Shape } from "../../../core/values/Shape.ts"
import type { Value } from "../../../core/values/Value.ts"
import { schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { reporterOf } from "../../../stm/operations/counted.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { reportedErrors } from "../../../stm/reports/faults.ts"
import { Store } from "../../../stm/store/Store.ts"
import type { Codec } from "../codec/Codec.ts"
import { type Declared, descriptionOf } from "../registry/Comparison.ts"
import { type HarmlessField, type History, readStored, writeHistory } from "../registry/SchemaCells.ts"
import type { SchemaContext } from "../synchronous.ts"
import { fieldPathsOf, filterFields, findLacking, neededAs, type NeededFields } from "./fieldPaths.ts"
import { harmlessFieldsOf, isHarmless } from "./harmlessFields.ts"
import { decodeAs } from "./newerValues.ts"

/** What this file needs of a `Collection`. */
interface WithSchema {
  readonly codec: Codec<any> | undefined
  readonly registration: Declared
}

export const reportNewerWork = (tx: TxView, name: string, message: string): void =>
  void reporterOf(tx)?.tally("unreadable", name).call(Cause.die(message))

const hasWorkers = (kind: string): boolean => /^(DJobs|DQueue|DPriorityQueue|TupleSpace)/.test(kind)

/** Returns the history as it must be once a release has written under the schema `number`, or the same object. */
export const withHarmless = (
  history: History,
  number: number,
  { isAdopted, kind }: { readonly isAdopted: boolean; readonly kind: string },
  codec: Codec<any> | undefined,
  context: SchemaContext
): History => {
  if (codec === undefined || isAdopted || !hasWorkers(kind)) return history
  const { harmless = [], ignored = [] } = history
  const added = harmlessFieldsOf(codec, context, "encoded")
    .filter(({ hash, path }) => !harmless.some((it) => it.number === number && it.path === path && it.hash === hash))
    .map((field) => ({ number, ...field }))
  if (added.length === 0 && !ignored.includes(number)) return history
  return { ...history, harmless: [...harmless, ...added], ignored: ignored.filter((each) => each !== number) }
}

/** Lists the fields of a value that matter. The fields inside a harmless one don't. */
const neededIn = (shape: Shape, value: unknown, isEncoded: boolean, harmless: ReadonlyArray<HarmlessField>) => {
  const needed = new Map<string, string>()
  filterFields(shape, value, isEncoded, (path, field, struct) => {
    if (isHarmless(harmless, path, field)) return false
    for (const [each, owner] of neededAs(fieldPathsOf(shape), path, struct)) needed.set(each, owner)
    return true
  })
  return [...needed]
}

/** Returns the error of a worker for a value of the shape `stored`, if the worker must leave that value. */
export const newerWorkError = (
  tx: TxView,
  registration: Declared,
  stored: Shape,
  value: Value,
  key: Key
): StoreError | undefined => {
  const number = schemaNumberOf(value.bytes)
  const { history, registered } = readStored(tx, registration.name)
  const own = registered.find(({ text }) => text === registration.text)?.number ?? Infinity
  if (number < own || history.dropped.includes(own) || history.ignored?.includes(number) === true) return undefined
  const harmless = [
    ...(history.harmless ?? []).filter((each) => each.number === number),
    // 2f76a096e records only the defaults with which it reads older values.
    ...(history.defaults ?? []).filter((each) => each.number === own)
  ]
  const [known, written] = [fieldPathsOf(registration.description.value!), fieldPathsOf(stored)]
  const needed = neededIn(stored, decodeAs(stored, value, key), true, harmless)
  const unknown = needed.find(([each]) => written.owners.has(each) && !known.owners.has(each))
  const path = unknown?.[0] ?? findLacking(known, needed)
  if (path === undefined) return undefined
  const message = `The work has a field ${onlyNewerKnows}, at ${path} (schema number ${number}). It is unchanged, and waits for a newer worker`
  reportNewerWork(tx, registration.name, message)
  const error = undecodable(message, { ...atKey(key), newerSchema: number })
  reportedErrors.add(error)
  return error
}

/** Whether a client has sent the digest of other fields than those of its server's collection. */
export const hasOtherFields = ({ codec }: WithSchema, digest: number | undefined): digest is number =>
  digest !== undefined && digest !== fieldPathsOf(codec!.shape).digest

/**
 * For a server: returns the fields that a client must know to run each of these values. `digest` is that of the
 * client's fields. A client registers no Schema, and servers are deployed first. So the client counts as older, unless
 * the store has registered its fields after the server's.
 */
export const fieldsNeededBy = (
  tx: TxView,
  { codec, registration }: WithSchema,
  digest: number,
  values: ReadonlyArray<unknown>
): ReadonlyArray<NeededFields> => {
  const { history, registered } = readStored(tx, registration.name)
  const own = registered.find(({ text }) => text === registration.text)?.number ?? Infinity
  const isLater = registered.some((it) => it.number > own && fieldPathsOf(descriptionOf(it).value!).digest === digest)
  if (isLater || history.ignored?.includes(own) === true) return []
  const { shape } = codec!
  const harmless = harmlessFieldsOf(codec!, schemaContextOf(tx), "value")
  return values.map((value) => neededIn(shape, value, false, harmless))
}

/**
 * Lets the workers of a collection run work without the fields that they don't know. That holds for each stored Schema
 * until a process starts and writes under it, so the next deploy is safe again. Returns `false` if the store has no
 * such collection with workers.
 */
export const ignoreNewFields = (name: string): Effect.Effect<boolean, StoreError, Store> =>
  Operation.make(Store, `${name}.ignoreNewFields`, (tx) => {
    const { history, registered } = readStored(tx, name)
    const live = registered.filter(({ number }) => !history.dropped.includes(number))
    if (!live.some((schema) => hasWorkers(descriptionOf(schema).kind))) return false
    writeHistory(tx, name, { ...history, ignored: live.map(({ number }) => number) })
    return true
  })
