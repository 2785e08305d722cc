/**
 * Lets takers in several processes take from one space without conflicts ("Two-phase take" in
 * docs/internals/TUPLES.md).
 *
 * A take normally reads the oldest matches and deletes them. After a conflict with another process, it switches to two
 * phases: it appends tickets, reads their positions, and takes the tuples at these positions. The tickets are ordinary
 * ones, so they keep the order among all takers, and end with their session.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { releaseInBackground, shapeOf, type TxView, versionedOf } from "@weft/domain/unstable"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampBytes } from "@weft/domain/core/keys/KeyCodec"
import { hasForeignConflict } from "@weft/domain/internal"
import * as Sessions from "@weft/domain/internal/Sessions"
import type { StoreError } from "@weft/domain/StoreError"
import { type Compiled, keyOfPlainTemplate } from "../core/Template.ts"
import { type Takers, dueTuples, isBusy, readQueue, ticketsOf, tuplesFor } from "./reservationCells.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import { takesPrefix } from "./SpaceKeys.ts"
import type { Found } from "./SpaceTypes.ts"
import { ticketContent, type Templates } from "./TakerTickets.ts"

/**
 * After this many two-phase takes in a row without another taker ahead, takes go back to the normal way, which is
 * cheaper.
 */
const maxUncontendedTakes = 16
/** How often a two-phase take reads its position before it gives up. */
const maxReads = 8
/** The minimum number of index entries that a two-phase take reads. */
const minEntries = 32
/** The maximum number of templates to remember as contended. */
const maxTemplates = 256

type TakeEffect<A> = Effect.Effect<ReadonlyArray<A>, StoreError, any>

/** A ticket of a two-phase take. */
interface ReservationTicket {
  readonly cleanupKey: Key
  readonly nonce: string
}

/** One take of a space. */
export interface TakeRequest<T, A> {
  readonly label: string
  readonly compiled: Compiled
  /** The maximum number of tuples to take. Each attempt asks again. */
  readonly wanted: (tx: TxView) => number
  /** The normal, single-phase take: reads and removes up to `max` tuples in one commit. */
  readonly byRead: (tx: TxView, max: number) => ReadonlyArray<A>
  /**
   * Whether `byRead` skips the tuples that other takers wait for. If not, it stops at the first such tuple, and a
   * two-phase take may follow if it has taken nothing.
   */
  readonly skipsReserved?: boolean
  /** The second phase: takes the tuple that a ticket gets. The ticket has just been removed. */
  readonly accept: (tx: TxView, found: Found<T>, ticket: ReservationTicket) => A
  /** Runs each transaction that may take tuples. Default: as any operation. */
  readonly operation?: TakingOperation<A>
}

export type TakingOperation<A> = <B extends ReadonlyArray<A> | undefined>(
  label: string,
  run: (tx: TxView) => B
) => Effect.Effect<B, StoreError, any>

/** Contention statistics of a template that other processes take with, too. */
interface Contention {
  /** Two-phase takes in a row that had no other taker ahead. */
  uncontendedTakes: number
  /** Number of tickets that the last two-phase take found. */
  tickets: number
}

/** The two-phase takes of one process in one space. */
export class TupleTwoPhaseTakes<T extends ReadonlyArray<unknown>> {
  private readonly cells: SpaceCells<T>
  private readonly templates: Templates
  private readonly contended = new Map<string, Contention>()

  constructor(cells: SpaceCells<T>, templates: Templates) {
    this.cells = cells
    this.templates = templates
  }

  isContended(compiled: Compiled): boolean {
    return this.contended.size > 0 && this.contended.has(keyOfPlainTemplate(compiled) ?? "")
  }

  /** Takes without waiting, in two phases if other processes take, too. The caller must not be interruptible. */
  take<A>(request: TakeRequest<T, A>): TakeEffect<A> {
    const { base } = this.cells
    const { byRead, compiled, wanted } = request
    return Effect.withFiber((fiber) => {
      const name = keyOfPlainTemplate(compiled)
      const singlePhaseTake = () => this.runOperation(request, (tx) => byRead(tx, wanted(tx)))
      // Processes that share a file write one at a time, and a second commit would cost a second sync.
      if (name === undefined || shapeOf(fiber, base)?.engine.backend.capabilities.reach !== "network")
        return singlePhaseTake()
      const takers = { cells: this.cells, compiled, templates: this.templates }
      const inTwoPhases = (contention: Contention) =>
        Effect.flatMap(this.reserveAndCollect(request, takers, contention), (taken) => {
          if (taken.length === 0 || contention.uncontendedTakes >= maxUncontendedTakes) this.contended.delete(name)
          return taken.length > 0 ? Effect.succeed(taken) : singlePhaseTake()
        })
      const known = this.contended.get(name)
      if (known !== undefined) return inTwoPhases(known)
      const unlessContended = this.runOperation(request, (tx) => {
        if (hasForeignConflict(tx)) return undefined
        const max = wanted(tx)
        const taken = byRead(tx, max)
        return taken.length === 0 && request.skipsReserved !== true && isBusy(tx, takers, max) ? undefined : taken
      })
      return Effect.flatMap(unlessContended, (taken) => {
        if (taken !== undefined) return Effect.succeed(taken)
        if (this.contended.size >= maxTemplates) this.contended.clear()
        const contention = { uncontendedTakes: 0, tickets: 0 }
        this.contended.set(name, contention)
        return inTwoPhases(contention)
      })
    })
  }

  private runOperation<A, B extends ReadonlyArray<A> | undefined>(
    { label, operation }: TakeRequest<T, A>,
    run: (tx: TxView) => B
  ) {
    return operation?.(label, run) ?? this.cells.base.operation(label, run)
  }

  /**
   * Makes one two-phase take: appends a ticket for each wanted tuple, and collects the tuples. A failure cancels the
   * tickets.
   */
  private reserveAndCollect<A>(request: TakeRequest<T, A>, takers: Takers<T>, contention: Contention): TakeEffect<A> {
    const cells = this.cells
    const { base } = cells
    return Effect.flatMap(Sessions.current(base.store), (session) => {
      const nonce = `${session.id}:${session.uniqueName()}`
      const content = ticketContent(session.id, nonce, request.compiled.fields)
      // This need not check that the session is open. If it has ended, other processes find the new cleanup actions
      // without a session, and run them.
      const append = base.operation("allot", (tx) =>
        Array.from({ length: request.wanted(tx) }, () => cells.appendTicket(tx, ticketsOf(takers), content))
      )
      const twoPhaseTake = Effect.flatMap(
        versionedOf(base.store, `${base.name}.allot`, append),
        ({ value, version }) => {
          const stamps = value.map((index) => stampBytes(version, index))
          return this.collect({ request, takers, contention, session, nonce, stamps }, maxReads)
        }
      )
      const cancel = base.operation("requeue", (tx) => cells.cancelByNonce(tx, session.id, nonce))
      return twoPhaseTake.pipe(
        Effect.onError((cause) => releaseInBackground(base.store, cancel, Exit.failCause(cause))),
        // A two-phase take also reads the tuples of the takers ahead of it, which may be too large for one reply. It
        // then returns nothing, and the caller takes in the normal way.
        Effect.catchIf(
          ({ reason }) => reason._tag === "LimitExceeded",
          () => Effect.succeed([])
        )
      )
    })
  }

  /** Takes the tuples at the positions of the tickets, and removes all tickets. */
  private collect<A>(reservation: Reservation<T, A>, readsLeft: number): TakeEffect<A> {
    const { base } = this.cells
    const { takers, contention, request, session, stamps } = reservation
    const expected = Math.max(minEntries, 2 * Math.max(contention.tickets, stamps.length))
    const look = base.operation("position", (tx) => readQueue(tx, takers, stamps.at(-1)!, expected))
    return Effect.flatMap(look, (queue) => {
      contention.tickets = queue?.tickets.length ?? 0
      contention.uncontendedTakes = contention.tickets > stamps.length ? 0 : contention.uncontendedTakes + 1
      const keys = [session.existsKey, ...stamps.map((stamp) => takesPrefix(session.id) + stamp)]
      const take = this.runOperation(request, (tx) => {
        const tuples = queue === undefined ? "irregular" : tuplesFor(tx, takers, queue, new Set(stamps), keys)
        if (tuples === "outdated" && readsLeft > 1) return undefined
        return this.settle(tx, reservation, typeof tuples === "string" ? dueTuples(tx, takers, stamps) : tuples)
      })
      return Effect.flatMap(take, (taken) =>
        taken === undefined ? this.collect(reservation, readsLeft - 1) : Effect.succeed(taken)
      )
    })
  }

  /**
   * Removes the tickets of a two-phase take, and takes the tuple of each that has one, unless the session has ended.
   */
  private settle<A>(tx: TxView, reservation: Reservation<T, A>, tuples: ReadonlyMap<Key, Found<T>>): ReadonlyArray<A> {
    const { nonce, request, session, stamps } = reservation
    const isOpen = Sessions.exists(tx, session)
    return stamps.flatMap((stamp) => {
      const ticket = { nonce, cleanupKey: takesPrefix(session.id) + stamp }
      if (!this.cells.settle(tx, ticket.cleanupKey, "cancelled")) return []
      const found = tuples.get(stamp)
      return found === undefined || !isOpen ? [] : [request.accept(tx, found, ticket)]
    })
  }
}

/** A two-phase take whose tickets are in the store. */
interface Reservation<T extends ReadonlyArray<unknown>, A> {
  readonly request: TakeRequest<T, A>
  readonly takers: Takers<T>
  readonly contention: Contention
  readonly session: Sessions.Session
  readonly nonce: string
  readonly stamps: ReadonlyArray<Key>
}
