/**
 * Decides how the next attempt of a transaction competes after a conflict or a stale read. `Contender.ts`
 * gathers the facts, and takes the step. Pure.
 *
 * The mechanisms in `Strategy` go from cheap to costly for other writers. Only conflicts move a transaction to a
 * costlier mechanism. The time that it has waited never does.
 */
import { maxTurnKeys } from "../../core/commits/Turns.ts"

/** How the current attempt of a transaction competes. */
export type Strategy =
  /** The transaction has not competed yet, so it may still wait before its first read. */
  | "new"
  /** It holds nothing. On hot data, the attempt is a trial run: it finds out what a turn must prefetch. */
  | "optimistic"
  /** It has queued for keys within its process (`KeyQueues.ts`). */
  | "queued"
  /** It waits for a turn, or has begun in one (`TurnQueue.ts`). */
  | "turn"
  | "localPriority"
  | "sharedPriority"

/** The strategy of the next attempt. `stay` keeps the keys, turn or priority that the transaction holds. */
export type Move = Exclude<Strategy, "new"> | "stay"

/** What a transaction has gone through since its last wait for a change. */
export interface History {
  /** The costliest mechanism that its caller allows. */
  readonly limit: "optimistic" | "turn" | "localPriority" | "sharedPriority"
  /** Its conflicts with transactions of this process. */
  readonly local: number
  /** Its conflicts with other processes. */
  readonly foreign: number
  /** How often it was the oldest member of a turn, and still failed to commit in that turn. */
  readonly missedTurns: number
  /** Whether its body has outlasted a turn. */
  readonly exceedsTurn: boolean
  /**
   * Whether the transaction should escalate early: it is large or slow, its Schedule may end, or its caller asks for
   * priority.
   */
  readonly isUrgent: boolean
}

export interface Facts extends History {
  readonly isStaleRead: boolean
  /** Whether it is a writer that has read hot data. */
  readonly isHot: boolean
  /** Whether its first body was cut short, so that a turn could not prefetch all its reads. */
  readonly needsTrialRun: boolean
  /** Whether it is a member of a turn, and can still commit in that turn if it runs again immediately. */
  readonly canWinInTurn: boolean
  /** Whether its body is too long for a turn, or so long that only a few attempts fit into `maxPriorityTime`. */
  readonly isSlow: boolean
  /** The number of keys on which it has had a conflict. */
  readonly conflictKeys: number
}

/**
 * After this many conflicts, plain retries are unlikely to help. `urgentConflicts` applies instead if
 * `History.isUrgent` is set.
 */
export const fewConflicts = 3
const urgentConflicts = 2

/**
 * A transaction whose conflicts are not on hot data gets no turns. It gets priority instead, after this many conflicts
 * with other processes.
 */
const manyConflicts = 12

const maxBackoffMillis = 32

/**
 * Whether a transaction may wait for a turn. After too many missed turns it leaves the turn queue to get priority. If
 * its limit allows no priority, it stays in the turn queue.
 */
export const mayWaitForTurn = (strategy: Strategy, { exceedsTurn, isUrgent, limit, missedTurns }: History): boolean => {
  if (limit === "optimistic" || strategy === "sharedPriority" || exceedsTurn) return false
  return limit === "turn" || missedTurns < (isUrgent ? 1 : fewConflicts)
}

export const nextMove = (strategy: Strategy, facts: Facts): Move => {
  const { foreign, limit, local } = facts
  if (facts.canWinInTurn) return "stay"
  const canTakeTurns = mayWaitForTurn(strategy, facts)
  if (canTakeTurns && facts.isHot) return facts.needsTrialRun ? "optimistic" : "turn"
  if (limit === "optimistic" || limit === "turn") return "optimistic"
  const hasPriority = strategy === "localPriority" || strategy === "sharedPriority"
  const hasManyKeys = facts.conflictKeys > maxTurnKeys
  const withoutPriority = hasManyKeys ? "optimistic" : "queued"
  // A stale read earns no priority, but the transaction does queue for its keys. All writers of a process have the
  // same outdated cache. Without a queue, they would all fetch the new value together, and then conflict.
  if (facts.isStaleRead && (canTakeTurns || hasPriority)) return hasPriority ? "stay" : withoutPriority
  const needsLocal = hasPriority || local >= (hasManyKeys ? urgentConflicts : fewConflicts)
  // Shared priority also stops the writers of other processes. A slow transaction that needs local priority gets the
  // shared one immediately. With local priority alone, it would block its own process for several long attempts, each of
  // which another process can still invalidate.
  const needsShared =
    !canTakeTurns || foreign >= (facts.isUrgent ? urgentConflicts : manyConflicts) || (needsLocal && facts.isSlow)
  if (needsShared && limit === "sharedPriority") return "sharedPriority"
  return needsLocal ? "localPriority" : withoutPriority
}

/** The mean delay after conflicts with other processes. On a remote store, the round trips delay the first retries enough. */
export const backoffMillis = (conflicts: number, isRemote: boolean): number => {
  const counted = conflicts - (isRemote ? fewConflicts : 0)
  return counted <= 0 ? 0 : Math.min(2 ** (counted - 1), maxBackoffMillis)
}
