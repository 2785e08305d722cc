/**
 * The table of all kinds of cleanup actions: what each looks like, which cells it changes, and how it runs.
 *
 * When a session ends, any process may run its actions, even a process with more permissions than the session's user.
 * So a user could write an action that changes cells which are forbidden to that user. To prevent that, a server checks
 * each new action against this table. For that check, `prefixes` must name all that `run` writes.
 * The lock of a subscription is the exception, because it needs the permission to write the whole topic.
 */
import * as Schema from "effect/Schema"
import { moveBack, requeue } from "../collections/queue/QueueCells.ts"
import { afterDeadWorker, hadSuspect, isOfSubscription } from "../collections/topic/deadWorkers.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import * as LockCells from "../../core/locks/LockCells.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import type { Value } from "../../core/values/Value.ts"
import { crashesOf } from "../../core/values/ValueMetadata.ts"
import { crashesInARow } from "../../work/jobs/stored/outputs/checkpoints.ts"
import { JobStates } from "../../work/jobs/stored/states/JobStates.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { isSuspect } from "../leases/crashes.ts"
import type { Recovery } from "../leases/Recovery.ts"
import type { DeliveryEnd } from "../leases/redelivery.ts"
import { requeueTuple } from "./tupleCleanup.ts"

/** What the actions that run together share. */
interface Cleanup {
  /** An action with much to do stops after this many items. */
  readonly max: number
  /** What `countSuspects` has returned for these actions. */
  readonly suspects: number
  readonly recovery: Recovery
}

interface Kind<A> {
  readonly schema: Schema.Codec<A>
  /** Every key that the action changes begins with one of these. */
  readonly prefixes: (action: A) => ReadonlyArray<Key>
  /** Runs the action, which is stored at `key`. Returns `"more"` to be run again. */
  readonly run: (tx: TxView, action: A, key: Key, cleanup: Cleanup) => "more" | void
}

type Kinds = { readonly [A in Cells.CleanupAction as A["kind"]]: Kind<A> }

/** Each character of a key stands for a byte. */
const StoredKey = Schema.String.check(Schema.isPattern(/^[^\u0100-\uffff]*$/))
const Keys = Schema.Array(StoredKey)

const sidOf = (key: Key): string => Cells.sidOf(key, Cells.prefixes.cleanup)

/**
 * Whether the session of the action at `key` was closed gracefully, so that its unfinished work does not count as
 * crashed (`closeOwn`).
 */
const isPlanned = (tx: TxView, key: Key): boolean => tx.get(Cells.plannedEndKey(sidOf(key))) !== undefined

const deliveryEndFor = (tx: TxView, key: Key, { recovery, suspects }: Cleanup): DeliveryEnd =>
  isPlanned(tx, key) ? "cancelled" : { suspects, seed: key, recovery }

const kinds: Kinds = {
  // Requeues an item of a queue that was being handled.
  requeueItem: {
    schema: Schema.Struct({
      kind: Schema.Literal("requeueItem"),
      inFlight: StoredKey,
      ready: StoredKey,
      dead: StoredKey,
      maxDeliveries: Schema.Finite,
      taken: StoredKey,
      backoff: Schema.Struct({ delayed: StoredKey, tail: StoredKey, millis: Schema.optional(Schema.Finite) }),
      since: Schema.optional(Schema.Finite)
    }),
    prefixes: ({ backoff, dead, inFlight, ready, taken }) => [inFlight, ready, dead, taken, backoff.delayed],
    run: (tx, action, key, cleanup) => requeue(tx, action, deliveryEndFor(tx, key, cleanup))
  },
  // Moves the reserved items back into their queue.
  moveBack: {
    schema: Schema.Struct({ kind: Schema.Literal("moveBack"), from: StoredKey, to: StoredKey }),
    prefixes: ({ from, to }) => [from, to],
    run: (tx, action) => moveBack(tx, action)
  },
  remove: {
    schema: Schema.Struct({
      kind: Schema.Literal("remove"),
      keys: Keys,
      nonce: Schema.optional(Schema.String)
    }),
    prefixes: ({ keys }) => keys,
    run: (tx, { keys }) => keys.forEach((key) => tx.delete(key))
  },
  // Releases a lock on paths, or withdraws a request for one.
  unlock: {
    schema: Schema.Struct({
      kind: Schema.Literal("unlock"),
      tree: StoredKey,
      nodes: Schema.Array(Schema.Struct({ node: StoredKey, mode: Schema.Literals([0, 1, 2, 3, 4]) })),
      holding: Keys,
      owner: Schema.String,
      since: Schema.optional(Schema.Finite),
      nonce: Schema.String,
      upgrades: Schema.optional(StoredKey)
    }),
    prefixes: ({ nodes, tree }) => LockCells.ticketPrefixesOf(tree, nodes),
    run: (tx, action, key, { suspects }) => {
      for (const ticket of LockCells.ticketKeys(action.tree, action.nodes, LockCells.stampOf(key))) tx.delete(ticket)
      if (isOfSubscription(action) && !isPlanned(tx, key)) afterDeadWorker(tx, action, key, suspects)
    }
  },
  // Deletes one ticket from a wait queue.
  ticket: {
    schema: Schema.Struct({ kind: Schema.Literal("ticket"), prefix: StoredKey, nonce: Schema.String }),
    prefixes: ({ prefix }) => [prefix],
    run: (tx, { prefix }, key) => tx.delete(prefix + LockCells.stampOf(key))
  },
  // Returns a tuple that was taken to its tuple space.
  requeueTuple: {
    schema: Schema.Struct({
      kind: Schema.Literal("requeueTuple"),
      nonce: Schema.String,
      since: Schema.optional(Schema.Finite),
      inFlight: StoredKey,
      ready: StoredKey,
      index: Keys,
      masks: Keys,
      registry: StoredKey,
      delivery: Schema.optional(
        Schema.Struct({ meta: StoredKey, maxDeliveries: Schema.Finite, backoffMillis: Schema.optional(Schema.Finite) })
      )
    }),
    prefixes: ({ delivery, index, inFlight, ready, registry }) => [
      inFlight,
      ready,
      delivery?.meta ?? ready,
      registry,
      ...index
    ],
    run: (tx, action, key, cleanup) => requeueTuple(tx, action, deliveryEndFor(tx, key, cleanup))
  },
  // Ends the runs of the session's active jobs in one queue.
  jobs: {
    schema: Schema.Struct({
      kind: Schema.Literal("jobs"),
      name: Schema.String,
      worker: Schema.optional(Schema.String.check(Schema.isMaxLength(Cells.maxNameLength))),
      server: Schema.optional(Schema.Struct({ name: Schema.String, lane: Schema.Int }))
    }),
    // A job that dies also changes its parents, which may be in other queues. Those needn't be listed, because a parent
    // changes only if a cell in its own queue names the job (`flows.ts`).
    prefixes: ({ name }) => [encodePart(name)],
    run: (tx, { name, worker }, key, { max, recovery, suspects }) => {
      const outcome = { isPlanned: isPlanned(tx, key), worker, recovery, suspects }
      return new JobStates(name).endAbandoned(tx, sidOf(key), max, outcome) === max ? "more" : undefined
    }
  },
  reservedJobs: {
    schema: Schema.Struct({ kind: Schema.Literal("reservedJobs"), name: Schema.String, started: Schema.Finite }),
    prefixes: ({ name }) => [encodePart(name)],
    run: (tx, { name, started }, key) => new JobStates(name).undoTakes(tx, sidOf(key), started)
  }
}

/** `undefined` for a kind that only a newer version of Weft knows. */
const kindOf = <A extends Cells.CleanupAction>(action: A): Kind<A> | undefined =>
  // The cast is right, because the table has each kind under its own name.
  Object.hasOwn(kinds, action.kind) ? (kinds[action.kind] as unknown as Kind<A>) : undefined

/**
 * Returns how much of the work that these actions end is suspect after this crash (`crashes.ts`), in all collections.
 * Fetches the items and tuples together. Each would otherwise need a round trip of its own.
 */
export const countSuspects = (tx: TxView, cells: ReadonlyArray<Item>, max: number): number => {
  const keys: Array<Key> = []
  let suspects = 0
  for (const { key, value } of cells) {
    const it = Cells.cleanupOf(value)
    if (it.kind === "requeueItem" || it.kind === "requeueTuple") keys.push(it.inFlight)
    else if (it.kind === "unlock" && isOfSubscription(it) && hadSuspect(tx, it, key)) suspects++
    else if (it.kind === "jobs") {
      const { jobs } = new JobStates(it.name).abandoned(tx, sidOf(key), max)
      suspects += jobs.filter(({ metadata }) => isSuspect(crashesInARow(metadata) + 1)).length
    }
  }
  tx.prefetch(keys, [])
  return suspects + keys.flatMap((key) => tx.get(key) ?? []).filter((value) => isSuspect(crashesOf(value) + 1)).length
}

/**
 * Whether the action in a cell holds nothing, so that its session may close. Only the action of a job queue stays after
 * its work has ended.
 */
export const isEmptyAction = (tx: TxView, key: Key, value: Value, hasNoJobs: boolean): boolean => {
  const action = Cells.cleanupOf(value)
  if (action.kind !== "jobs") return false
  if (hasNoJobs) return true
  const cells = new JobStates(action.name)
  const { active } = cells.lists
  if (cells.activeEntries(tx, encodePart(sidOf(key))).length > 0) return false
  // `activeEntries` only peeks, and a take does not write the action again. This read makes the take conflict.
  tx.range({ start: active, end: prefixEnd(active) })
  return true
}

/** Like `runAction` for an action that is known to be empty. It reads no jobs. */
export const removeEmptyAction = (tx: TxView, key: Key, value: Value): void => {
  const action = Cells.cleanupOf(value)
  if (action.kind === "jobs") new JobStates(action.name).removeWorkers(tx, sidOf(key))
  tx.delete(key)
}

/** Runs the action in a cell, and deletes it unless there is `"more"` to do. Leaves an `"unknown"` kind alone. */
export const runAction = (tx: TxView, key: Key, value: Value, cleanup: Cleanup): "done" | "more" | "unknown" => {
  const action = Cells.cleanupOf(value)
  const kind = kindOf(action)
  if (kind === undefined) return "unknown"
  if (kind.run(tx, action, key, cleanup) === "more") return "more"
  tx.delete(key)
  return "done"
}

/** A cleanup action that a client has written, and the prefixes of all keys that it changes. */
export interface CheckedAction {
  readonly action: Cells.CleanupAction
  readonly prefixes: ReadonlyArray<Key>
}

/** Returns `undefined` unless the value is exactly an action of a known kind. Never throws. */
export const checkAction = (value: Value): CheckedAction | undefined => {
  try {
    const stored = Cells.cleanupOf(value)
    const kind = kindOf(stored)
    if (kind === undefined) return undefined
    const action = Schema.decodeSync(kind.schema)(stored, { onExcessProperty: "error" })
    return { action, prefixes: kind.prefixes(action) }
  } catch {
    return undefined
  }
}
