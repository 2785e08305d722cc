/**
 * The limits of turns, which are short exclusive leases on hot keys, and the queue in which clients wait for them.
 * docs/internals/TURNS.md has the whole picture. Pure. The Lua and the SQL of the stores repeat the rules of the queue,
 * and the conformance tests check that they agree.
 */
import type { Key } from "../keys/Key.ts"
import type { CommitRequest } from "./Commit.ts"

/**
 * A turn ends by itself after this time, in milliseconds. So a holder that dies or hangs delays the others for at most
 * this long.
 */
export const turnLeaseMillis = 1_000

/** A read waits at most this long for its turn, in milliseconds. It is then served without one. */
export const maxTurnWaitMillis = 5_000

/** The maximum number of keys of one turn. */
export const maxTurnKeys = 64

/** The maximum number of turns that one client holds or waits for. */
export const maxClientTurns = 16

/** Returns the id of one turn of a client. */
export const turnName = (client: string, turnNumber = 0): string => `${turnNumber} ${client}`

/**
 * The maximum number of turns that one user of a server holds or waits for. A further read is served immediately,
 * without a turn.
 */
export const maxUserTurns = 4096

/** Returns the client whose requests in a batch obey turns, and the numbers of the turns that the batch ends. */
export const turnUseOf = (requests: ReadonlyArray<CommitRequest>) => {
  const last = requests.findLast(({ id, turn }) => turn !== undefined && id !== undefined)
  if (last === undefined) return undefined
  const endedTurns = requests.filter(({ turn }) => turn === "ends").map(({ turnNumber = 0 }) => turnNumber)
  return { client: last.id!.client, endedTurns }
}

/** One request for a turn, from `join` to `leave`. `waiter` is what the store needs to respond to it. */
interface Ticket<A> {
  readonly client: string
  readonly waiter: A
  readonly links: Array<Link<A>>
  /** The number of this ticket's keys for which an earlier ticket is still queued. */
  blockedKeys: number
}

/** A node in the doubly linked list of the tickets that hold or wait for one key. */
interface Link<A> {
  readonly key: Key
  readonly ticket: Ticket<A>
  previous: Link<A> | undefined
  next: Link<A> | undefined
}

/**
 * The queue of the clients that hold or wait for turns. A client gets its turn when no client before it has or wants
 * one of its keys. It gets all its keys together, so there can be no deadlock. Joining and leaving cost a few steps for
 * each of the client's keys, however many others wait.
 */
export class TurnQueue<A> {
  private readonly tickets = new Map<string, Ticket<A>>()
  private readonly lastLinks = new Map<Key, Link<A>>()
  private readonly holders = new Map<Key, string>()

  get size(): number {
    return this.tickets.size
  }

  /**
   * Puts a client with no ticket of that number at the end of the queue. Returns whether its turn begins immediately.
   */
  join(client: string, keys: ReadonlyArray<Key>, waiter: A, turnNumber?: number): boolean {
    const ticket: Ticket<A> = { client, waiter, links: [], blockedKeys: 0 }
    this.tickets.set(turnName(client, turnNumber), ticket)
    for (const key of new Set(keys)) {
      const link: Link<A> = { key, ticket, previous: this.lastLinks.get(key), next: undefined }
      ticket.links.push(link)
      this.lastLinks.set(key, link)
      if (link.previous === undefined) continue
      link.previous.next = link
      ticket.blockedKeys++
    }
    if (ticket.blockedKeys === 0) this.begin(ticket)
    return ticket.blockedKeys === 0
  }

  waiterOf(client: string, turnNumber?: number): A | undefined {
    return this.tickets.get(turnName(client, turnNumber))?.waiter
  }

  /** Ends the turn or the wait of a client. Returns the waiters whose turns begin now. */
  leave(client: string, turnNumber?: number): ReadonlyArray<A> {
    const ticket = this.tickets.get(turnName(client, turnNumber))
    if (ticket === undefined) return []
    this.tickets.delete(turnName(client, turnNumber))
    const begun: Array<Ticket<A>> = []
    for (const link of ticket.links) {
      const { key, next, previous } = link
      this.unlink(link)
      if (previous !== undefined) continue
      this.holders.delete(key)
      if (next !== undefined && --next.ticket.blockedKeys === 0) begun.push(next.ticket)
    }
    for (const each of begun) this.begin(each)
    return begun.map(({ waiter }) => waiter)
  }

  private unlink({ key, next, previous }: Link<A>): void {
    if (previous !== undefined) previous.next = next
    if (next !== undefined) next.previous = previous
    else if (previous !== undefined) this.lastLinks.set(key, previous)
    else this.lastLinks.delete(key)
  }

  private begin({ client, links }: Ticket<A>): void {
    for (const { key } of links) this.holders.set(key, client)
  }

  /** Returns the first key that a request must not write, because another client has its turn. */
  takenKeyOf({ id, turn, writes }: CommitRequest): Key | undefined {
    if (turn === undefined || id === undefined) return undefined
    for (const write of writes) {
      if (write._tag !== "Set" && write._tag !== "Delete" && write._tag !== "Add") continue
      if ((this.holders.get(write.key) ?? id.client) !== id.client) return write.key
    }
    return undefined
  }
}
