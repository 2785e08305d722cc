/**
 * Decides what a transaction does between a conflict and its next attempt. By default it first backs off, if the
 * conflict was with another process. Then it queues for the keys that had conflicts. After several conflicts it gets
 * priority instead.
 *
 * A retry policy of the caller replaces the backoff, and decides whether to go on. If the policy gives a delay, the
 * transaction neither queues nor gets priority after that conflict.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import { Footprint } from "../../core/commits/Footprint.ts"
import type { Key } from "../../core/keys/Key.ts"
import { toSchedule, type Conflict, type Policy } from "../RetryPolicy.ts"
import { unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { RetriesExhausted } from "../TxError.ts"
import type { Attempt } from "./Attempt.ts"
import type { PolicyState } from "./NestedLimits.ts"
import type { Stale } from "../engine/PendingCommit.ts"
import { IsYielding, ProgramPolicy } from "../engine/Policy.ts"
import type { Conflicts, RunningTransaction } from "./RunningTransaction.ts"

/**
 * On a remote store, a transaction runs again at once after its first so many conflicts with other processes. The round
 * trips of a retry are delay enough, and most retries succeed.
 */
const freeRetries = 3

/** Backoff after further conflicts, in milliseconds. Doubles from the first value to the second, with random jitter. */
const backOffFirstMillis = 1
const backOffMaxMillis = 32

/** A transaction queues for this many keys at most. With more, queues no longer help. */
const maxQueuedKeys = 64

/**
 * A transaction gets local priority after so many conflicts within the process. The second value applies if it has too
 * many keys to queue for.
 */
const priorityAfter = 3
const priorityAfterManyKeys = 2

/**
 * Priority over other processes stops them for several round trips, so it is only for transactions that starve. A
 * transaction needs at least `sharedPriorityAfter` conflicts with other processes. Usually the first of these must also
 * be `sharedPriorityMillis` ago.
 */
const sharedPriorityAfter = 2
const sharedPriorityMillis = 100

/**
 * On a slow network or a busy machine, ordinary retries take longer than `sharedPriorityMillis`. Many transactions
 * would then get priority, and slow down all others. So a transaction without a limit (`isPatient`) also waits for the
 * time of `sharedPriorityBatches` commits, but at most for `maxSharedPriorityMillis`.
 */
const sharedPriorityBatches = 30
const maxSharedPriorityMillis = 1000

/**
 * A transaction that has read more than `manyKeys` keys, or has lost `manyConflicts` times, will hardly win by luck. It
 * gets priority without waiting for these times.
 */
const manyKeys = 64
const manyConflicts = 12

/** Prepares the next attempt: records the conflict, then waits as the policy and the queues require. */
export const afterConflict = (transaction: RunningTransaction, attempt: Attempt): Effect.Effect<void, unknown> =>
  Effect.suspend(() => {
    const stale: Stale = attempt.stale ?? { keys: [], ranges: [], local: true }
    const { engine } = transaction
    const outdated = attempt.writeFences?.filter((fence) => stale.keys.some(({ key }) => key === fence.key)) ?? []
    if (stale.keys.some(({ key }) => engine.absentKeys?.delete(key)) || outdated.length > 0) {
      // `TxView.getUsuallyAbsent` assumed that a key is absent, or a collection is in a new generation. That is the
      // engine's wrong guess, not contention. So the transaction runs again at once, and the caller's policy does not
      // count it.
      transaction.number++
      // The cast is right: the transaction's context has the store, which is all that an opening needs.
      return Effect.forEach(outdated, ({ renew }) => renew as Effect.Effect<void, StoreError>, { discard: true })
    }
    const conflicts = (transaction.conflicts ??= makeConflicts(transaction))
    if (stale.local) {
      conflicts.local++
      engine.stats.localConflicts++
    } else {
      if (conflicts.foreign++ === 0) conflicts.foreignSinceMillis = transaction.clock().currentTimeMillisUnsafe()
      engine.stats.foreignConflicts++
    }
    engine.metrics.conflict(stale.keys, stale.local)
    transaction.countConflict(stale)
    const delayed = applyPolicies(transaction, conflicts, stale)
    transaction.number++
    transaction.reason = "conflict"
    const next = Effect.suspend(() => prepareNextAttempt(transaction, attempt, conflicts, stale))
    if (delayed !== undefined) return Effect.flatMap(delayed, (wasDelayed) => (wasDelayed ? Effect.void : next))
    const after = backOff(transaction, stale, conflicts)
    return after === undefined ? next : Effect.andThen(after, next)
  })

/**
 * Makes the transaction queue for its keys. After several conflicts gives it local priority instead, and shared
 * priority if it starves because of other processes.
 */
const prepareNextAttempt = (
  transaction: RunningTransaction,
  attempt: Attempt,
  conflicts: Conflicts,
  stale: Stale
): Effect.Effect<void, StoreError> => {
  const { engine, escalate, options } = transaction
  if (Context.get(transaction.context, IsYielding)) return Effect.void
  // A transaction with priority makes other writers wait. The body of an external transaction may be slow, so it gets
  // priority only if its caller asks for it with `escalate`.
  if (options.external !== undefined && escalate !== true) return Effect.void
  const footprint = transaction.addToFootprint(attempt.journal)
  const hasManyKeys = conflicts.keys.size > maxQueuedKeys
  const needsSharedPriority =
    conflicts.foreign >= sharedPriorityAfter && escalate !== false && starves(transaction, conflicts, footprint)
  if (!needsSharedPriority && conflicts.local < (hasManyKeys ? priorityAfterManyKeys : priorityAfter))
    return queueForKeys(transaction, conflicts, stale)
  transaction.releaseKeys()
  transaction.isPrioritized = true
  const acquired = engine.localPriority.acquire(transaction)
  if (!needsSharedPriority) return acquired
  // A priority cell must cover all that the next attempt reads. That is not known if the body was cut short, or if the
  // transaction has lost although it had a cell. The new cell then covers all keys.
  if (!attempt.hasBodyEnded || transaction.sharedKey !== undefined) footprint.coverAll()
  if (transaction.sharedKey !== undefined) {
    engine.sharedPriority.release(transaction.sharedKey)
    transaction.sharedKey = undefined
  }
  return Effect.andThen(acquired, acquireSharedPriority(transaction, footprint))
}

const starves = (
  transaction: RunningTransaction,
  { foreign, foreignSinceMillis }: Conflicts,
  read: Footprint
): boolean => {
  const lostMillis = transaction.clock().currentTimeMillisUnsafe() - foreignSinceMillis
  const { backend, groupCommit, sync } = transaction.engine
  // If the processes of a store take turns to write, a short transaction will commit in its process's next turn. So
  // only the time counts there, not the number of conflicts.
  if (backend.hasTurn !== undefined) return lostMillis >= sharedPriorityMillis
  const patienceMillis = isPatient(transaction) ? sharedPriorityBatches * (groupCommit?.batchMillis ?? 0) : 0
  if (lostMillis >= Math.max(sharedPriorityMillis, Math.min(patienceMillis, maxSharedPriorityMillis))) return true
  return sync !== undefined || foreign >= manyConflicts || read.coversAll || read.keys.size > manyKeys
}

/**
 * Whether a transaction can afford to wait longer for priority: it has no retry policy and no timeout that could end it
 * first, and has not asked for priority by `escalate`.
 */
const isPatient = ({ conflicts, escalate, nested, options }: RunningTransaction): boolean =>
  conflicts?.policyStep === undefined && options.timeout === undefined && nested === undefined && escalate !== true

const acquireSharedPriority = (
  transaction: RunningTransaction,
  footprint: Footprint
): Effect.Effect<void, StoreError> =>
  Effect.map(transaction.engine.sharedPriority.acquire(footprint), (sharedKey) => {
    transaction.sharedKey = sharedKey
  })

/** Makes all other writers of the store wait, in this process and in others. */
export const blockAllWriters = (transaction: RunningTransaction): Effect.Effect<void, StoreError> => {
  const footprint = (transaction.footprint = new Footprint())
  footprint.coverAll()
  transaction.hasQueued = true
  transaction.isPrioritized = true
  return Effect.andThen(
    transaction.engine.localPriority.acquire(transaction),
    acquireSharedPriority(transaction, footprint)
  )
}

const makeConflicts = (transaction: RunningTransaction): Conflicts => ({
  keys: new Set(),
  local: 0,
  foreign: 0,
  startMillis: transaction.clock().currentTimeMillisUnsafe(),
  foreignSinceMillis: 0,
  policyStep: undefined
})

/** The default policy. There is no delay after a local conflict, or while it is this process's turn to write. */
const backOff = (
  transaction: RunningTransaction,
  stale: Stale,
  conflicts: Conflicts
): Effect.Effect<void> | undefined => {
  const { backend, sync } = transaction.engine
  if (stale.local || backend.hasTurn?.() === true) return undefined
  const lost = conflicts.foreign - (sync === undefined && backend.hasTurn === undefined ? freeRetries : 0)
  if (lost <= 0) return undefined
  const millis = Math.min(backOffFirstMillis * 2 ** (lost - 1), backOffMaxMillis)
  return Effect.flatMap(Random.next, (random) => Effect.sleep(millis * (0.5 + random)))
}

const programPolicyOf = ({ context, engine }: RunningTransaction): Policy | undefined => {
  const policy = Context.get(context, ProgramPolicy) ?? engine.retryPolicy
  return policy === "default" ? undefined : policy
}

/** Returns the delay that a policy gives after a conflict, or nothing if it gives up. */
const nextDelay = Effect.fnUntraced(function* (state: PolicyState, policy: Policy, now: number, conflict: Conflict) {
  state.policyStep ??= yield* Schedule.toStep(toSchedule(policy))
  return Option.map(yield* Effect.option(state.policyStep(now, conflict)), ([, delay]) => delay)
})

/**
 * Asks the policies of a transaction and of its nested ones what to do after a conflict, and sleeps for the longest
 * delay. The effect returns whether there was a delay, and fails if the transaction's own policy gives up. Returns
 * `undefined` if there is no policy.
 */
const applyPolicies = (
  transaction: RunningTransaction,
  conflicts: Conflicts,
  stale: Stale
): Effect.Effect<boolean, any> | undefined => {
  const nested = transaction.nested?.open.filter(({ options }) => options.retry !== undefined) ?? []
  const policy = transaction.options.retry ?? (nested.length === 0 ? programPolicyOf(transaction) : undefined)
  if (policy === undefined && nested.length === 0) return undefined
  const attempt = transaction.number
  return Effect.gen(function* () {
    const now = yield* Clock.currentTimeMillis
    const conflict: Conflict = { ...stale, attempt, elapsedMillis: now - conflicts.startMillis }
    const own = policy === undefined ? Option.some(Duration.zero) : yield* nextDelay(conflicts, policy, now, conflict)
    if (Option.isNone(own)) {
      const cause = new RetriesExhausted({ label: transaction.label, conflict })
      const isInType = transaction.options.retry !== undefined
      return yield* Effect.fail(isInType ? cause : unavailable(cause.message, { cause, code: "Contended" }))
    }
    let delay = own.value
    for (const call of nested) {
      const next = yield* nextDelay(call, call.options.retry!, now, conflict)
      if (Option.isSome(next)) delay = Duration.max(delay, next.value)
      else call.failure = new RetriesExhausted({ label: call.options.label, conflict })
    }
    if (!Duration.isPositive(delay)) return false
    // Other transactions must not wait while this transaction sleeps, so it releases its keys and priorities. The delay
    // replaces the queue, so its next attempt does not queue either.
    transaction.releaseAll()
    transaction.hasQueued = true
    for (const { key } of stale.keys) conflicts.keys.add(key)
    yield* Effect.sleep(delay)
    return true
  })
}

/**
 * Queues for all keys on which this transaction has had a conflict. All transactions take their keys in sorted order,
 * so they can't deadlock.
 */
const queueForKeys = (transaction: RunningTransaction, conflicts: Conflicts, stale: Stale): Effect.Effect<void> => {
  const { keyQueues } = transaction.engine
  const before = conflicts.keys.size
  for (const { key } of stale.keys) conflicts.keys.add(key)
  for (const { end, start } of stale.ranges) conflicts.keys.add(start).add(end)
  if (conflicts.keys.size > maxQueuedKeys) {
    transaction.releaseKeys()
    return Effect.void
  }
  transaction.hasQueued = true
  for (const key of conflicts.keys) keyQueues.startQueue(key, !stale.local)
  if (conflicts.keys.size === before && transaction.heldKeys.length === before) return Effect.void
  transaction.releaseKeys()
  return takeKeys(transaction, [...conflicts.keys].sort(), 0)
}

const takeKeys = (transaction: RunningTransaction, keys: ReadonlyArray<Key>, from: number): Effect.Effect<void> => {
  for (let i = from; i < keys.length; i++) {
    const waiting = transaction.engine.keyQueues.take(keys[i]!, transaction)
    if (waiting !== undefined) return Effect.flatMap(waiting, () => takeKeys(transaction, keys, i + 1))
  }
  return Effect.void
}
