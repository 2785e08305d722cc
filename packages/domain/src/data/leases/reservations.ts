/**
 * Lets takers in several processes get different items, as `SKIP LOCKED` does in SQL.
 *
 * A take normally reads the first items, and removes them in one commit. Several processes would read the same items,
 * and all but one would conflict. So while other processes compete, a take needs two commits:
 *
 * 1. It *reserves*. This commit reads nothing that other takers write. The order of commits decides who gets what.
 * 2. It *collects* the reserved items, and gives back those that it can't use.
 *
 * In between, the reservation is a cleanup action of the taker's session. So if the taker dies, the items return to
 * their positions, and no delivery is counted.
 *
 * Each kind of collection reserves in its own way (`Reserver`). This file decides when, for the takes of a fiber
 * (`competingTake.ts`), of a worker's slots (`SlotBatches.ts`), and of a server's clients (`LeaseExchange.ts`).
 */
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import { isTooLarge } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Entry } from "../../core/commits/Commit.ts"
import { maxTakenBytes, maxTakenKeys } from "../../core/commits/Limits.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { askForTurns, avoidNextLoss, lossesOf } from "../../stm/contention/Contender.ts"
import { type Engine, engineIn } from "../../stm/engine/Engine.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { attemptNumberOf } from "../../stm/operations/waits.ts"
import { outcomeAfterCommit } from "../../stm/operations/withVersion.ts"
import { assume } from "../../stm/reads/guesses.ts"
import type { Session } from "../sessions/Sessions.ts"
import type { ClientTake } from "./ClientTake.ts"

type StoreEffect<A> = Effect.Effect<A, StoreError, any>

export interface Reservation {
  readonly session: Session
  /** No other reservation of the session has this name. */
  readonly name: Key
  /** The maximum number of items. */
  readonly count: number
}

/** A reservation that has committed. */
export interface Reserved extends Reservation {
  /** What `reserve` has returned. */
  readonly note: number
  readonly version: Version
  /** The cells that the commit has moved, if its reply is at hand. */
  readonly taken: ReadonlyArray<Entry> | undefined
}

/** Returns a reservation, once its transaction has committed. */
export type Reserving = (() => Reserved) & Pick<Reserved, "note">

/**
 * Ends a reservation: takes up to `max` of its items, and gives the others back. Returns `undefined` if what `prepare`
 * has read is outdated.
 */
export type Collect<A> = (tx: TxView, max: number, client?: ClientTake) => ReadonlyArray<A> | undefined

/** How a collection reserves. `A` is what a take returns for an item. */
export interface Reserver<A> {
  /** Identifies the items for which takers compete, such as by the prefix of their keys. */
  readonly key: string
  /** Whether a reservation would get the items that a read gets. If not, takes must read. */
  readonly canReserve: (tx: TxView) => boolean
  /** Whether items wait behind the reservations of other takers. */
  readonly isBehindOthers?: ((tx: TxView, count: number) => boolean) | undefined
  /** Returns a number that `prepare` needs to find the items. */
  readonly reserve: (tx: TxView, reservation: Reservation) => number
  /** Reads what must stay out of the read set of `Collect`. `tries` counts the earlier calls for this reservation. */
  readonly prepare: (reserved: Reserved, tries: number) => StoreEffect<Collect<A>>
  /** Gives all items back. Does nothing if the reservation has not committed, or has ended. */
  readonly cancel: (tx: TxView, reservation: Omit<Reservation, "count">) => void
}

/**
 * A take reserves after other processes have aborted this many of its attempts. One says little: the cache may have been
 * outdated, an offer may have changed the end of a short queue, or another taker has got the only item.
 */
const lossesBeforeReserving = 2

/** After this many reservations, a take reads again, to find out whether the other processes are still there. */
const reservationsInARow = 256

/** Takes conflict far more often than ends do. So a transaction that ends leases takes only in so many attempts. */
const maxAttemptsWithTake = 3

/** An engine remembers competition for at most this many keys. */
const maxContendedKeys = 1_024

/** For each `Reserver.key` with competition, how many more takes of an engine reserve. */
const reservationsLeft = memoize((_: Engine) => new Map<string, number>())

/** Whether other processes have lately taken the same items. */
export const isContended = (engine: Engine, { key }: Reserver<unknown>): boolean => reservationsLeft(engine).has(key)

const setReservationsLeft = (engine: Engine, { key }: Reserver<unknown>, count: number): void => {
  const all = reservationsLeft(engine)
  if (all.size >= maxContendedKeys) all.clear()
  if (count > 0) all.set(key, count)
  else all.delete(key)
}

/**
 * Whether work may be reserved or prefetched. A store in memory has no round trip to save.
 *
 * One request must be able to give back all that the store may have moved, or the items would stay hidden forever. That
 * reads each cell, deletes it and writes it again, and a job has some further cells.
 */
export const canGiveBackIn = ({ backend, sync }: Engine): boolean => {
  const { requestBytes, requestWrites } = backend.capabilities.limits
  return sync === undefined && requestBytes >= 4 * maxTakenBytes && requestWrites >= 8 * maxTakenKeys
}

/** Processes that share a file write one at a time and rarely conflict, and a second commit would cost a second sync. */
export const mayReserveIn = (engine: Engine): boolean =>
  engine.backend.capabilities.reach === "network" && canGiveBackIn(engine)

/** Whether this attempt of a take should reserve. If the take can't, it gets turns instead. */
export const shouldReserve = (tx: TxView, reserver: Reserver<unknown> | undefined): boolean => {
  const [engine, losses] = [engineIn(tx), lossesOf(tx)]
  if (losses === 0 && (reserver === undefined || !isContended(engine, reserver))) return false
  if (reserver === undefined || !mayReserveIn(engine) || !reserver.canReserve(tx)) {
    if (reserver !== undefined) setReservationsLeft(engine, reserver, 0)
    askForTurns(tx)
    return false
  }
  if (losses >= lossesBeforeReserving) setReservationsLeft(engine, reserver, reservationsInARow)
  else if (losses > 0) avoidNextLoss(tx)
  return isContended(engine, reserver)
}

/** If items wait behind those of other takers, the take runs again to reserve. */
export const reserveIfBehindOthers = (tx: TxView, reserver: Reserver<unknown>, count: number): void => {
  const engine = engineIn(tx)
  if (!mayReserveIn(engine) || reserver.isBehindOthers?.(tx, count) !== true || !reserver.canReserve(tx)) return
  setReservationsLeft(engine, reserver, reservationsInARow)
  tx.startOver()
}

export const reserve = (tx: TxView, reserver: Reserver<unknown>, reservation: Reservation): Reserving => {
  const note = reserver.reserve(tx, reservation)
  const outcome = outcomeAfterCommit(tx)
  return Object.assign(() => ({ ...reservation, note, ...outcome() }), { note })
}

export const mayTakeBesideEnds = (tx: TxView): boolean => attemptNumberOf(tx) <= maxAttemptsWithTake

/** Returns the take of a batch or an exchange, for all its attempts. It takes by `read`, or reserves. */
export const readOrReserve = <A extends object>(
  reserver: Reserver<unknown> | undefined,
  reservation: Reservation,
  read: (tx: TxView, count: number) => ReadonlyArray<A>
) => {
  let { count } = reservation
  return (tx: TxView): ReadonlyArray<A> | Reserving => {
    if (shouldReserve(tx, reserver)) return reserve(tx, reserver!, reservation)
    const results = read(tx, count)
    if (reserver !== undefined && results.length === 0) reserveIfBehindOthers(tx, reserver, count)
    // A take that finds too few items has read to the end of the collection, and conflicts with each new item. So its
    // next attempt asks only for those that it has found.
    if (results.some((each) => "session" in each)) count = results.length
    return results
  }
}

/** Ends a reservation. `transact` runs a transaction with the given step, and returns `undefined` if the step does. */
export const collect = <A, B>(
  reserver: Reserver<A>,
  reserved: Reserved,
  transact: (step: Collect<A>) => StoreEffect<B | undefined>
): StoreEffect<B> => {
  const counted =
    (step: Collect<A>): Collect<A> =>
    (tx, max, client) => {
      const [engine, items] = [engineIn(tx), step(tx, max, client)]
      // Only a read can wait for an item. So the reservations end when one has got nothing.
      const left = () => (items?.length === 0 ? 0 : (reservationsLeft(engine).get(reserver.key) ?? 0) - 1)
      if (items !== undefined) tx.onCommit({ effect: Effect.sync(() => setReservationsLeft(engine, reserver, left())) })
      return items
    }
  const run = (prepare: (tries: number) => StoreEffect<Collect<A>>, tries = 0): StoreEffect<B> =>
    Effect.flatMap(
      Effect.flatMap(prepare(tries), (step) => transact(counted(step))),
      (result) => (result === undefined ? run(prepare, tries + 1) : Effect.succeed(result))
    )
  const giveBack: Collect<A> = (tx) => {
    reserver.cancel(tx, reserved)
    return []
  }
  // If the items are too large together, the take reads instead, and can then ask for fewer.
  return Effect.catchIf(
    run((tries) => reserver.prepare(reserved, tries)),
    isTooLarge,
    () => run(() => Effect.succeed(giveBack))
  )
}

/** Returns those of the cells that a commit has moved which are still there. That usually needs no round trip. */
export const stillThere = (tx: TxView, moved: ReadonlyArray<Entry>): ReadonlyArray<Item> => {
  for (const { cell, key } of moved) assume(tx, key, cell)
  const keys = moved.map(({ key }) => key)
  tx.prefetch(keys, [])
  return keys.flatMap((key) => {
    const value = tx.get(key)
    return value === undefined ? [] : [{ key, value }]
  })
}
