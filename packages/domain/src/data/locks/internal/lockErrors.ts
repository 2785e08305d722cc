/**
 * Makes the errors of all locks, those of one process and those in a store. `what` is the name of the lock in messages,
 * such as `lock tree "desk"`.
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { invalidInput, overloaded } from "../../../backend/errors.ts"
import { inMillis } from "../../../backend/input/durations.ts"
import { wholeOption } from "../../../backend/input/numbers.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import * as KeyDecode from "../../../core/keys/KeyDecode.ts"
import { type NodeMode, S } from "../../../core/locks/LockRules.ts"
import * as Lock from "../LockTree.ts"

const pathOf = (node: Key): string => `/${KeyDecode.decode(node).join("/")}`

/**
 * Returns the paths that a request has asked for. Its other nodes are their ancestors, which it holds only in an
 * intention mode (`IS` or `IX`).
 */
export const namedNodes = (nodes: ReadonlyArray<NodeMode>): ReadonlyArray<Key> =>
  nodes.filter(({ mode }) => mode >= S).map(({ node }) => node)

const describePaths = (what: string, nodes: ReadonlyArray<Key>): string =>
  `${nodes.map(pathOf).join(", ")} in the ${what}`

/** `what` is the name of the lock, such as `lock tree "desk"`. `nodes` are those that it held, if it is a tree lock. */
export const subjectOf = (what: string, nodes: ReadonlyArray<Key> = []): string =>
  nodes.length === 0 ? what : `lock on ${describePaths(what, nodes)}`

export const lost = (what: string, nodes: ReadonlyArray<Key> = []): Lock.LockError =>
  new Lock.LockError({
    reason: new Lock.LockLost({
      message: `The ${subjectOf(what, nodes)} was lost, because its session ended: its lease ran out, an operator freed it, its user lost a permission, or the store has moved or may have lost commits. Its work has committed nothing in the lock's store since then. Take it again`
    })
  })

export const notHeld = (what: string): Lock.LockError =>
  new Lock.LockError({
    reason: new Lock.LockLost({ message: `The ${what} was already released. Take it again` })
  })

export const notCovered = (what: string, node: Key): StoreError =>
  invalidInput(
    `A downgrade in the ${what} asks for more at ${pathOf(node)} than is held there. Nothing was changed. Use upgrade`
  )

export const deadlock = (what: string, owners: ReadonlyArray<string>): Lock.LockError => {
  const waits = [...owners, owners[0]].join(" waits for ")
  const message = `Deadlock in the ${what}: ${waits}. Nothing was taken, and what this caller holds stays held. Take locks in the same order everywhere, and don't nest read locks on overlapping paths: the inner one queues behind a writer that waits for the outer one`
  return new Lock.LockError({ reason: new Lock.Deadlock({ message, cycle: owners }) })
}

/** The caller would wait for itself. `nodes` are those it holds, if it is a tree lock. */
export const alreadyHeld = (what: string, nodes: ReadonlyArray<NodeMode> = []): Lock.LockError => {
  const named = namedNodes(nodes)
  const held = named.length === 0 ? `the ${what}` : describePaths(what, named)
  const message = `This caller already holds ${held}, and locks are not re-entrant. Nothing was taken, and what is held stays held. Take the lock once around all of the work`
  return new Lock.LockError({ reason: new Lock.AlreadyHeld({ message }) })
}

/** Requests for one lock wait for each other, because their callers hold parts of it. */
export const nestedDeadlock = (what: string, owner: string): Lock.LockError => {
  const message = `Deadlock in the ${what}: ${owner} holds a part of it and would wait for others, who wait for that part. Nothing was taken, and what is held stays held. Take all that you need in one request`
  return new Lock.LockError({ reason: new Lock.Deadlock({ message, cycle: [owner] }) })
}

/** A request has timed out while others held the lock. */
export const timedOut = (what: string, timeoutMillis: number, heldUpBy?: string): Lock.LockError => {
  const who = heldUpBy === undefined ? "" : `, because of ${heldUpBy}`
  const message = `The ${what} was not granted within ${timeoutMillis} ms${who}. Nothing was taken`
  return new Lock.LockError({ reason: new Lock.LockTimeout({ message, timeoutMillis, wasWaiting: true }) })
}

/** A request has timed out while the store did not respond. The lock may be free. */
export const noResponse = (what: string, timeoutMillis: number): Lock.LockError => {
  const message = `The ${what} was not granted within ${timeoutMillis} ms, because the store did not respond. Nothing was taken`
  return new Lock.LockError({ reason: new Lock.LockTimeout({ message, timeoutMillis, wasWaiting: false }) })
}

/** A lock whose requests all fail. */
export const alwaysFailing = (error: StoreError): Lock.Lock<unknown> => ({
  withLock: () => Effect.fail(error),
  withLockIfFree: () => Effect.fail(error),
  scoped: Effect.fail(error)
})

/**
 * Fails with `LockTimeout` after a time. `heldUpBy` then names the blocking request. Waits without limit if there is no
 * time.
 */
export const withTimeout = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  what: string,
  after: Duration.Input | undefined,
  heldUpBy?: () => string
): Effect.Effect<A, E | Lock.LockError | StoreError, R> => {
  if (after === undefined) return self
  return Effect.flatMap(inMillis("The timeout of a lock", after), (timeoutMillis) =>
    Effect.timeoutOrElse(self, {
      duration: timeoutMillis,
      orElse: () => Effect.fail(timedOut(what, timeoutMillis, heldUpBy?.()))
    })
  )
}

/** Default number of requests that may wait concurrently. */
export const maxWaiters = 100_000

export const tooManyWaiters = (what: string, max: number): StoreError => waiterLimitError(`${max}`, what, max)

/** As `tooManyWaiters`, when the limit is shared by all processes of a store. */
export const tooManyWaitersInStore = (what: string, max: number): StoreError =>
  waiterLimitError(`${max} over all processes`, what, max)

const waiterLimitError = (limit: string, what: string, max: number): StoreError =>
  overloaded(
    `Too many requests are waiting for the ${what} (maxWaiters is ${limit}). Nothing was taken. Retry later, or raise maxWaiters`,
    { limit: "maxWaiters", max }
  )

/** The least and the greatest value of the number that a semaphore, a latch and a barrier are made with. */
const countRanges: Record<"permits" | "count" | "parties", [number, number?]> = {
  permits: [1],
  count: [0],
  parties: [1, 1000]
}

/** Returns the number that a semaphore, latch or barrier is made with. Throws `RangeError` if it is out of range. */
export const countOption = (option: keyof typeof countRanges, name: string, value: number): number =>
  wholeOption(`The ${option} of "${name}"`, value, ...countRanges[option])

/** Returns why a number is not a valid weight or step, or "" if it is valid. */
export const whyInvalidCount = (what: string, value: number, max = Number.MAX_SAFE_INTEGER): string =>
  Number.isSafeInteger(value) && value >= 1 && value <= max
    ? ""
    : `${what} must be a whole number from 1 to ${max}, not ${value}. Nothing was taken`

/** Returns the error for an unknown mode or an invalid weight. */
export const invalidModeRequest = (
  what: string,
  modes: object,
  mode: string,
  weight: number
): StoreError | undefined => {
  if (!Object.hasOwn(modes, mode)) return invalidInput(`The ${what} has no mode "${mode}". Nothing was taken`)
  const refused = whyInvalidCount(`The weight of a request for the ${what}`, weight)
  return refused === "" ? undefined : invalidInput(refused)
}

export const compatibilityThrew = (what: string, mode: string, cause: unknown): StoreError =>
  invalidInput(
    `The compatibility function of the mode "${mode}" of the ${what} threw ${String(cause)}. This request failed, and nothing was taken`
  )

export const otherParties = (barrier: string, theirs: number, ours: number): StoreError =>
  invalidInput(
    `The barrier "${barrier}" is in use with ${theirs} parties, not ${ours}. This caller did not join. Use the same number everywhere`
  )

export const otherDefinition = (what: string, theirs: string, ours: string): StoreError =>
  invalidInput(
    `The ${what} is in use as "${theirs}", not as "${ours}". Nothing was taken. Define it identically everywhere`
  )
