/**
 * The takes of one process that wait in one space. Decides when a take is offered a tuple, and when it must read the
 * store ("Follow" and "Lookup" in docs/internals/TUPLES.md). Does no I/O: `SpaceWatcher.ts` passes in the changes and
 * the results of lookups. The *feed* is the store's stream of changes. A *lookup* is a read that finds out from the
 * store itself which tuple a ticket should get. A *pair* is a ticket with that tuple.
 *
 * | state | meaning | what follows |
 * | --- | --- | --- |
 * | `new` | Its ticket is not stored yet. | `due`, when it is |
 * | `due` | It needs a lookup: the process may not know all its matches. | `looking` |
 * | `looking` | A read of the store is in flight. | `offered`, `following` or `behind` |
 * | `behind` | Its matches go to earlier takers, and the feed has not shown them. | `due`, at the next change |
 * | `following` | The feed has shown all its matches. | `offered`, or `due` if its pair is not certain |
 * | `offered` | Its fiber takes a tuple. | its end, or `due` if the tuple has gone |
 */
import type { Cell, Entry, KeyChange } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { type Compiled, matchesSafely } from "../core/Template.ts"
import { FollowedSpace, type FollowedTuple } from "./FollowedSpace.ts"
import type { Pair } from "./matchInStore.ts"
import { stampOf } from "./SpaceKeys.ts"
import type { FoundTicket } from "./TakerQueue.ts"
import type { Templates } from "./TakerTickets.ts"

/**
 * The tuple that a waiting take should get. If the cells of the tuple and the ticket are known, the take needs no read.
 */
export interface Offer {
  readonly tupleKey: Key
  readonly tupleCell: Cell | undefined
  readonly ticketCell: Cell | undefined
}

/** A pair that a lookup has found. */
export interface LookupPair<T> extends Pair<T> {
  readonly offer: Offer
}

interface Take {
  readonly nonce: string
  readonly template: Compiled
  state: "new" | "due" | "looking" | "behind" | "following" | "offered"
  /** Key of its ticket. Empty while it is `new`. */
  key: Key
  /** The value of `freeingCommits` when the take's last lookup began. */
  lookedAt: number
}

export class WaitingTakes<T extends ReadonlyArray<unknown>> {
  /**
   * The tickets of other processes that should get a tuple, and so hold it back. `SpaceWatcher` checks that they still
   * have a session. A ticket stays here until it is removed from the store.
   */
  readonly holders = new Map<Key, FoundTicket>()
  private readonly templates: Templates
  private readonly onOffer: (nonce: string, offer: Offer) => void
  private readonly takes = new Map<string, Take>()
  private readonly due = new Set<Take>()
  private readonly behind = new Set<Take>()
  private followed: FollowedSpace<T>
  /** Counts the commits that may have freed a tuple. */
  private freeingCommits = 0

  constructor(templates: Templates, onOffer: (nonce: string, offer: Offer) => void) {
    this.templates = templates
    this.onOffer = onOffer
    this.followed = new FollowedSpace(templates)
  }

  get needsLookup(): boolean {
    return this.due.size > 0
  }

  add(nonce: string, template: Compiled): void {
    this.takes.set(nonce, { nonce, template, state: "new", key: "", lookedAt: -1 })
    this.templates.add(nonce, template)
  }

  /** Notes that a take waits: its ticket has just been stored, or the tuple of its last offer has gone. */
  wait(nonce: string, key: Key): void {
    const take = this.takes.get(nonce)!
    take.key = key
    this.followed.adoptTicket(key)
    this.setState(take, "due")
  }

  remove(nonce: string): void {
    this.setState(this.takes.get(nonce)!, "new")
    this.takes.delete(nonce)
    this.templates.remove(nonce)
  }

  /** Begins to follow the space, which has these tickets. */
  follow(tickets: ReadonlyArray<Entry>): void {
    this.followed = new FollowedSpace(this.templates)
    this.holders.clear()
    const inOrder = tickets.toSorted((a, b) => (stampOf(a.key) < stampOf(b.key) ? -1 : 1))
    for (const { cell, key } of inOrder) this.followed.addTicket(key, cell)
    this.lookAgain()
  }

  /** Schedules a lookup for all takes, because the process may have missed a tuple. */
  lookAgain(): void {
    for (const take of this.takes.values())
      if (take.state !== "new" && take.state !== "offered") this.setState(take, "due")
  }

  /**
   * Applies one commit. `tickets` are its changes of tickets, and `changed` the keys of all tuples that it has added,
   * changed or removed. `added` has those of these tuples that a take may get now.
   */
  apply(tickets: ReadonlyArray<KeyChange>, changed: ReadonlyArray<Key>, added: ReadonlyArray<FollowedTuple<T>>): void {
    for (const { after, key } of tickets) {
      this.followed.remove(key)
      if (after === undefined) this.holders.delete(key)
      else this.followed.addTicket(key, after)
    }
    for (const key of changed) this.followed.remove(key)
    for (const tuple of added) this.followed.addTuple(tuple)
    // A commit that only adds tickets frees no tuple, because a new ticket is behind all others.
    if (changed.length === 0 && tickets.every(({ after }) => after !== undefined)) return
    this.freeingCommits++
    for (const take of this.behind) this.setState(take, "due")
  }

  /** Offers each take the tuple that it should get according to the feed. */
  decide(): void {
    for (const { isCertain, ticket, tuple } of this.followed.pairs()) {
      const take = this.takeOf(ticket)
      if (take?.state !== "following") continue
      if (isCertain) this.offer(take, { tupleKey: tuple.key, tupleCell: tuple.cell, ticketCell: ticket.cell })
      else if (take.lookedAt < this.freeingCommits) this.setState(take, "due")
    }
  }

  /**
   * Begins a lookup for up to `max` takes that are `due`, and returns their nonces by the keys of their tickets. Call
   * `endLookup` before you begin the next one.
   */
  beginLookup(max: number): ReadonlyMap<Key, string> {
    const lookup = new Map<Key, string>()
    for (const take of this.due) {
      if (lookup.size === max) break
      lookup.set(take.key, take.nonce)
      take.lookedAt = this.freeingCommits
      this.setState(take, "looking")
    }
    return lookup
  }

  /** Applies the pairs that a lookup has found. `pairs` is `undefined` if the lookup has failed. */
  endLookup(lookup: ReadonlyMap<Key, string>, pairs: ReadonlyArray<LookupPair<T>> | undefined): void {
    for (const { offer, ticket } of pairs ?? []) {
      const take = this.takeOf(ticket)
      if (take?.state === "looking") this.offer(take, offer)
    }
    for (const nonce of lookup.values()) {
      const take = this.takes.get(nonce)
      if (take?.state !== "looking") continue
      if (pairs !== undefined && this.knowsMatches(take, pairs)) this.setState(take, "following")
      else this.setState(take, pairs === undefined || take.lookedAt < this.freeingCommits ? "due" : "behind")
    }
  }

  /**
   * Call this if a lookup has found no tuple for a take. Returns whether `followed` knows all matches of the take,
   * which can then rely on the feed. All these matches go to earlier takers, so they are in `pairs`. `followed` must
   * also have the take's ticket already, because otherwise it may drop these tuples.
   */
  private knowsMatches({ key, template }: Take, pairs: ReadonlyArray<Pair<T>>): boolean {
    const hasTicket = this.followed.has(key)
    return pairs.every(
      ({ tuple }) => (hasTicket && this.followed.has(tuple.key)) || !matchesSafely(template, tuple.tuple)
    )
  }

  /**
   * Returns the take of a ticket that should get a tuple. If this process has no such take, adds the ticket to
   * `holders`.
   */
  private takeOf(ticket: FoundTicket): Take | undefined {
    const take = this.takes.get(ticket.content.nonce)
    if (take?.key === ticket.key) return take
    if (!this.holders.has(ticket.key)) this.holders.set(ticket.key, ticket)
    return undefined
  }

  private offer(take: Take, offer: Offer): void {
    this.setState(take, "offered")
    this.onOffer(take.nonce, offer)
  }

  private setState(take: Take, state: Take["state"]): void {
    take.state = state
    if (state === "due") this.due.add(take)
    else this.due.delete(take)
    if (state === "behind") this.behind.add(take)
    else this.behind.delete(take)
  }
}
