/**
 * A process's in-memory view of a tuple space, built from its change feed: the tickets of all waiting takers, and the
 * new tuples that match them. From it, the process can tell without a read which taker should get which tuple ("Follow"
 * in docs/internals/TUPLES.md).
 *
 * A *pair* is a ticket with the tuple that its taker should get. `WaitingTakes.ts` feeds this class, and asks it for
 * the pairs.
 *
 * The class does not know the tuples that were added before the process began to follow. Such an old tuple can only
 * serve a ticket earlier than `pairs` assumes, never later. So a pair can be trusted on two conditions. No ticket with
 * a different template may compete for the pair's tuple. And the pair's taker must have searched the store for old
 * tuples, and found none.
 */
/// <reference lib="es2026.collection" />
import type { Cell } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { expiryOf } from "@weft/domain/core/values/ValueMetadata"
import { type Compiled, matchOrFailure, type PredicateFailed } from "../core/Template.ts"
import { classOf, stampOf } from "./SpaceKeys.ts"
import type { FoundTicket } from "./TakerQueue.ts"
import { fromValue, type Templates } from "./TakerTickets.ts"

export interface FollowedTicket extends FoundTicket {
  readonly cell: Cell
}

export interface FollowedTuple<T> {
  readonly key: Key
  readonly cell: Cell
  readonly tuple: T
}

export interface FollowedPair<T> {
  readonly ticket: FollowedTicket
  readonly tuple: FollowedTuple<T>
  /**
   * `false` if this pair depends on an earlier pair that may be wrong, because that pair's tuple matches several
   * templates or can expire. Only a read of the store can tell then.
   */
  readonly isCertain: boolean
}

/** The wait queue of all tickets with equal templates. */
interface WaitQueue {
  readonly template: Compiled
  /** By their keys, in the order of their arrival. */
  readonly tickets: Map<Key, FollowedTicket>
}

/** The position of one call of `pairs` in a wait queue. */
interface Cursor {
  readonly queue: WaitQueue
  readonly rest: Iterator<FollowedTicket, undefined>
  /** The first ticket that has no tuple yet. */
  next: FollowedTicket | undefined
  isCertain: boolean
  hasOwnTicket?: boolean
}

export class FollowedSpace<T extends ReadonlyArray<unknown>> {
  private readonly templates: Templates
  private readonly tickets = new Map<Key, FollowedTicket>()
  /**
   * The wait queues by their mask (which fields of the template have plain values), their class (these values) and
   * their template as text. No map is empty.
   */
  private readonly queues = new Map<number, Map<Key, Map<string, WaitQueue>>>()
  /** Tickets with a template that this process can't match. */
  private readonly privateTickets = new Map<Key, Cell>()
  private readonly tuples = new Map<Key, FollowedTuple<T>>()

  constructor(templates: Templates) {
    this.templates = templates
  }

  /** Call this in the order of the stamps. Idempotent. */
  addTicket(key: Key, cell: Cell): void {
    const content = fromValue(cell.value)
    const template = this.templates.templateOf(content)
    if (template === undefined) return void this.privateTickets.set(key, cell)
    const ticket = { key, cell, content, template, stamp: stampOf(key) }
    const classes = this.queues.getOrInsertComputed(template.mask, () => new Map<Key, Map<string, WaitQueue>>())
    const queues = classes.getOrInsertComputed(
      classOf(template.fields, template.mask),
      () => new Map<string, WaitQueue>()
    )
    queues.getOrInsertComputed(queueNameOf(ticket), () => ({ template, tickets: new Map() })).tickets.set(key, ticket)
    this.tickets.set(key, ticket)
  }

  /**
   * Call it when this process begins to serve a ticket. If the ticket's template is *private* (only the process that
   * serves its take can match it), the ticket was ignored so far, and now joins a wait queue. That happens when a
   * client of another server reconnects to this one.
   */
  adoptTicket(key: Key): void {
    const cell = this.privateTickets.get(key)
    if (this.privateTickets.delete(key)) this.addTicket(key, cell!)
  }

  addTuple(tuple: FollowedTuple<T>): void {
    this.tuples.set(tuple.key, tuple)
  }

  /** Removes a ticket or a tuple. */
  remove(key: Key): void {
    this.tuples.delete(key)
    this.privateTickets.delete(key)
    const ticket = this.tickets.get(key)
    if (ticket === undefined) return
    this.tickets.delete(key)
    const { fields, mask } = ticket.template
    const [ofClass, name] = [classOf(fields, mask), queueNameOf(ticket)]
    const classes = this.queues.get(mask)!
    const queues = classes.get(ofClass)!
    const { tickets } = queues.get(name)!
    tickets.delete(key)
    if (tickets.size === 0) queues.delete(name)
    if (queues.size === 0) classes.delete(ofClass)
    if (classes.size === 0) this.queues.delete(mask)
  }

  /** Whether the view has a ticket or a tuple with this key. */
  has(key: Key): boolean {
    return this.tuples.has(key) || this.tickets.has(key)
  }

  /**
   * Gives each tuple, oldest first, to the first ticket that it matches and that has none yet. Drops the tuples that no
   * ticket gets, unless a take of this process matches them.
   */
  pairs(): ReadonlyArray<FollowedPair<T>> {
    const cursors = new Map<WaitQueue, Cursor>()
    const pairs: Array<FollowedPair<T>> = []
    // A requeued tuple is older than those that were added before it came back.
    for (const key of [...this.tuples.keys()].sort()) {
      const tuple = this.tuples.get(key)!
      const { first, matching } = this.competitorsFor(tuple.tuple, cursors)
      if (first === undefined) {
        if (!matching.some((cursor) => this.hasOwnTicket(cursor))) this.tuples.delete(key)
        continue
      }
      pairs.push({ ticket: first.next!, tuple, isCertain: matching.every(({ isCertain }) => isCertain) })
      first.next = first.rest.next().value
      if (matching.length > 1 || expiryOf(tuple.cell.value) !== undefined)
        for (const cursor of matching) cursor.isCertain = false
    }
    return pairs
  }

  /**
   * Returns the wait queues that match a tuple, and as `first` the one with the earliest ticket that has no tuple yet.
   * If the predicate of a still earlier ticket throws, the take of that ticket fails.
   */
  private competitorsFor(tuple: T, cursors: Map<WaitQueue, Cursor>) {
    const matching: Array<Cursor> = []
    const failing: Array<readonly [FollowedTicket, PredicateFailed]> = []
    let first: Cursor | undefined
    for (const [mask, classes] of this.queues) {
      for (const queue of classes.get(classOf(tuple, mask))?.values() ?? []) {
        const cursor = cursors.getOrInsertComputed(queue, () => cursorIn(queue))
        const match = matchOrFailure(queue.template, tuple)
        if (match === false) continue
        if (match !== true) {
          for (const ticket of queue.tickets.values())
            if (cursor.next !== undefined && ticket.stamp >= cursor.next.stamp) failing.push([ticket, match])
          continue
        }
        matching.push(cursor)
        if (cursor.next !== undefined && (first === undefined || cursor.next.stamp < first.next!.stamp)) first = cursor
      }
    }
    for (const [{ content, stamp }, error] of failing)
      if (first === undefined || stamp < first.next!.stamp) this.templates.recordFailure(content.nonce, error)
    return { first, matching }
  }

  private hasOwnTicket(cursor: Cursor): boolean {
    return (cursor.hasOwnTicket ??= [...cursor.queue.tickets.values()].some(({ content }) =>
      this.templates.isOwn(content.nonce)
    ))
  }
}

const cursorIn = (queue: WaitQueue): Cursor => {
  const rest = queue.tickets.values()
  return { queue, rest, next: rest.next().value, isCertain: true }
}

/** Each private template has a wait queue of its own. */
const queueNameOf = ({ key, content }: FoundTicket): string =>
  content.template === undefined ? key : JSON.stringify(content.template)
