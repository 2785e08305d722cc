/**
 * Shares `maxConnections` among the users of a server. While there is capacity, a user may open any number. On a full
 * server, the user with the most connections gives one up for a user with fewer, and always for the administrator.
 */
import type { Identity } from "../auth/Authenticator.ts"

export class ConnectionSlots<Connection> {
  readonly #max: number
  /** The oldest first. No user has none. */
  readonly #byUser = new Map<Identity, Set<Connection>>()
  size = 0

  constructor(max: number) {
    this.#max = max
  }

  /** Adds a connection. Returns `"full"` if it gets no slot, or the connection that the caller must close for it. */
  add(user: Identity, connection: Connection): "full" | { user: string; connection: Connection } | undefined {
    const own = this.#byUser.get(user) ?? new Set<Connection>()
    const isFull = this.size >= this.#max
    // With a difference of one, two users would take the slot from each other for ever.
    const evicted = isFull ? this.#newestOfLargest(user === undefined ? 1 : own.size + 2) : undefined
    if (isFull && evicted === undefined) return "full"
    if (evicted !== undefined) this.remove(evicted.user, evicted.connection)
    this.#byUser.set(user, own.add(connection))
    this.size++
    return evicted
  }

  /** Idempotent. */
  remove(user: Identity, connection: Connection): void {
    const own = this.#byUser.get(user)
    if (own?.delete(connection) !== true) return
    if (own.size === 0) this.#byUser.delete(user)
    this.size--
  }

  /** The newest connection of the user with the most, if that user has at least `min`. Never the administrator's. */
  #newestOfLargest(min: number): { user: string; connection: Connection } | undefined {
    let largest: { user: string; own: Set<Connection> } | undefined
    for (const [user, own] of this.#byUser)
      if (user !== undefined && own.size >= min && own.size > (largest?.own.size ?? 0)) largest = { user, own }
    return largest && { user: largest.user, connection: [...largest.own].at(-1)! }
  }
}
