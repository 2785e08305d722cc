/**
 * Runs a *lookup* without the run loop: an operation that only reads one key, from a store on another host.
 *
 * One reply of the store is a snapshot. So a lookup has no conflict, and holds nothing that an interruption would have to
 * release. It writes nothing either, so the run loop can always start over.
 */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { IsPatient } from "../../backend/Outages.ts"
import { monotonicMillis } from "../../backend/StoreClock.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell, ReadReply, ReadRequest } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { prefixOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Engine } from "../engine/Engine.ts"
import { noReads } from "../engine/reads/Fetched.ts"
import { Attempt } from "./Attempt.ts"
import { fencesOf } from "./LockFences.ts"
import { labelOf, type OperationEffect } from "./OperationSpec.ts"
import { RunningTransaction } from "./RunningTransaction.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

type Result = Effect.Effect<unknown, StoreError, unknown>

/** Runs an operation in the run loop. */
type Fallback = (spec: OperationEffect<unknown>, engine: Engine, fiber: AnyFiber) => Result

interface Lookup {
  readonly spec: OperationEffect<unknown>
  readonly attempt: Attempt
  readonly key: Key
  /** The position of the last commit of this process that any reply includes. */
  readonly position: number
  readonly fallback: Fallback
}

/**
 * Returns `undefined` if the operation needs the run loop from its start. Only the run loop reads the writes of pending
 * commits, checks the caller's locks, and reports an invalid key.
 */
export const lookUp = (
  spec: OperationEffect<unknown>,
  engine: Engine,
  fiber: AnyFiber,
  fallback: Fallback
): Result | undefined => {
  const { backend, groupCommit } = engine
  if (spec.kind !== "lookup" || groupCommit?.openCount !== 0 || backend.capabilities.reach === "host") return undefined
  if (engine.isClosed || fencesOf(fiber.context, engine).length > 0) return undefined
  const attempt = new Attempt(engine, new RunningTransaction(engine, fiber, spec))
  let key: Key
  try {
    key = spec.firstReads!(attempt).keys[0]!
  } catch {
    return undefined
  }
  const lookup = { spec, attempt, key, position: groupCommit.speculativeReads.position, fallback }
  return confirmCached(lookup) ?? fetch(lookup)
}

const fetch = (lookup: Lookup): Result => {
  const { attempt, key } = lookup
  attempt.firstReadMillis = monotonicMillis(attempt.engine.clock)
  return read(lookup, { keys: [key], ranges: [] }, ({ cells, version }) =>
    finish(lookup, run(lookup, cells[0], version))
  )
}

/** If the read cache has the cell, asks the store only for its version. Fetches the cell if it may have changed. */
const confirmCached = (lookup: Lookup): Result | undefined => {
  const { attempt, key } = lookup
  const cache = attempt.engine.backend.readCache
  const before = cache?.version() ?? -1
  if (cache === undefined || before < Math.max(attempt.engine.changedVersion, 0)) return undefined
  const cell = cache.cell(key)
  if (cell === "unknown") return undefined
  const channels = [prefixOf(key)]
  if (cache.willHear?.(channels) === false) return undefined
  // The operation runs first. By the time of a late reply, the cell may have expired although its key was renewed in time.
  const result = run(lookup, cell, before)
  if (result === undefined) return startOver(lookup)
  return read(lookup, noReads, ({ version }) => {
    if (version === before) return finish(lookup, result)
    attempt.engine.groupCommit!.noticeVersion(version)
    if (attempt.opened !== attempt.engine.opened) return startOver(lookup)
    const commits = version > before ? (cache.recentKeys?.(before, version, channels) ?? []) : []
    const isUnchanged = commits.length > 0 && !commits.some((keys) => keys.includes(key))
    return isUnchanged
      ? finish(lookup, result)
      : fetch({ ...lookup, attempt: new Attempt(attempt.engine, attempt.transaction) })
  })
}

const read = (lookup: Lookup, request: ReadRequest, onSuccess: (reply: ReadReply) => Result): Result =>
  Effect.matchCauseEffect(lookup.attempt.engine.backend.read(request), {
    onSuccess,
    onFailure: (cause) => fail(lookup, cause)
  })

/** Runs the operation on the cell that its key has at `version`. Returns `undefined` if it needs the run loop. */
const run = (lookup: Lookup, cell: Cell | undefined, version: Version): Result | undefined => {
  const { attempt, key, position, spec } = lookup
  const { engine, journal, snapshot } = attempt
  engine.groupCommit!.noticeVersion(version)
  // The store has begun a new epoch, and may have lost the collection's Schemas.
  if (attempt.opened !== engine.opened) return undefined
  snapshot.moveToStored(version, position)
  journal.addRead(key, cell)
  try {
    attempt.begin()
    const value = spec.run(attempt)
    if (attempt.mayMissRenewal === true || journal.hasWrites) return undefined
    // The store confirms only this key.
    return journal.entries.length === 1 && journal.ranges === undefined ? Exit.succeed(value) : undefined
  } catch {
    // The operation fails, or needs more, such as the Schema of a value that another release has written.
    return undefined
  }
}

const finish = (lookup: Lookup, result: Result | undefined): Result => {
  if (result === undefined) return startOver(lookup)
  const { engine } = lookup.attempt
  engine.stats.attempts++
  engine.stats.readOnly++
  engine.metrics.counted()
  return result
}

const fail = (lookup: Lookup, cause: Cause.Cause<StoreError>): Result => {
  const { engine, transaction } = lookup.attempt
  // The run loop waits for the end of an outage.
  if (transaction.fiber.getRef(IsPatient)) return startOver(lookup)
  engine.reporter?.failed(labelOf(lookup.spec), cause)
  return Exit.failCause(cause)
}

const startOver = ({ attempt: { engine, opened, transaction }, fallback, spec }: Lookup): Result =>
  // As an effect, the operation opens its collection again.
  opened === engine.opened ? fallback(spec, engine, transaction.fiber) : spec
