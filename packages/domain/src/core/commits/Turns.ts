/**
 * The limits of turns on keys, and the queue in which clients wait for them. docs/internals/TURNS.md has the whole picture.
 * Pure. The Lua and the SQL of the stores repeat the rules of the queue, and the laws of the contract compare them.
 */
import type { Key } from "../keys/Key.ts"
import type { CommitRequest } from "./Commit.ts"

/** A turn ends by itself after this time, in milliseconds. So a holder that dies or hangs delays the others no longer. */
export const turnLeaseMillis = 1_000

/** A read waits at most so long for its turn, in milliseconds. It is then answered without one. */
export const maxTurnWaitMillis = 5_000

/** Most keys of one turn. */
export const maxTurnKeys = 64

/** Returns the client whose requests in a batch obey turns, and whether the batch ends its turn. */
export const turnUseOf = (requests: ReadonlyArray<CommitRequest>) => {
  const last = requests.findLast(({ id, turn }) => turn !== undefined && id !== undefined)
  return last && { client: last.id!.client, endsTurn: requests.some(({ turn }) => turn === "ends") }
}

interface Ticket<A> {
  readonly keys: ReadonlyArray<Key>
  readonly waiter: A
  hasTurn: boolean
}

/** A client gets its turn when no client before it has or wants one of its keys. It gets all at once, so none can deadlock. */
export class TurnQueue<A> {
  /** By client, in the order of their arrival. */
  private readonly tickets = new Map<string, Ticket<A>>()
  private readonly holders = new Map<Key, string>()

  get size(): number {
    return this.tickets.size
  }

  /** Puts a client that has no ticket at the end of the queue. */
  join(client: string, keys: ReadonlyArray<Key>, waiter: A): void {
    this.tickets.set(client, { keys, waiter, hasTurn: false })
  }

  waiterOf(client: string): A | undefined {
    return this.tickets.get(client)?.waiter
  }

  /** Ends the turn or the wait of a client. */
  leave(client: string): void {
    const ticket = this.tickets.get(client)
    if (ticket?.hasTurn === true) for (const key of ticket.keys) this.holders.delete(key)
    this.tickets.delete(client)
  }

  /** Begins all turns that can begin, and returns their waiters. */
  advance(): ReadonlyArray<A> {
    const wanted = new Set<Key>()
    const begun: Array<A> = []
    for (const [client, ticket] of this.tickets) {
      if (!ticket.hasTurn && !ticket.keys.some((key) => wanted.has(key))) {
        ticket.hasTurn = true
        for (const key of ticket.keys) this.holders.set(key, client)
        begun.push(ticket.waiter)
      }
      for (const key of ticket.keys) wanted.add(key)
    }
    return begun
  }

  /** Returns the first key that a request must not write, because another client has its turn. */
  takenKeyOf({ id, turn, writes }: CommitRequest): Key | undefined {
    if (turn === undefined || id === undefined) return undefined
    for (const write of writes) {
      if (write._tag !== "Set" && write._tag !== "Delete") continue
      if ((this.holders.get(write.key) ?? id.client) !== id.client) return write.key
    }
    return undefined
  }
}
