/**
 * Shares `maxConnections` among the users of a server. While there is capacity, a user may open any number. On a full
 * server, the user with the most connections gives one up for a user with fewer, and always for the administrator.
 */
import type { Identity } from "../../auth/Authenticator.ts"

export class ConnectionSlots<Connection> {
  readonly #max: number
  /** The oldest first. No user has none. */
  readonly #byUser = new Map<Identity, Set<Connection>>()
  /**
   * The users with each number of connections, without the administrator. The clients that a full server refuses try
   * again and again, so it must not look at all users for each of them.
   */
  readonly #byCount = new Map<number, Set<string>>()
  /** The highest key of `#byCount`, or 0. */
  #most = 0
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
    this.#recount(user, own.size - 1, own.size)
    return evicted
  }

  /** Idempotent. */
  remove(user: Identity, connection: Connection): void {
    const own = this.#byUser.get(user)
    if (own?.delete(connection) !== true) return
    if (own.size === 0) this.#byUser.delete(user)
    this.#recount(user, own.size + 1, own.size)
  }

  /** Notes that a user has one connection more or less. */
  #recount(user: Identity, before: number, now: number): void {
    this.size += now - before
    if (user === undefined) return
    const left = this.#byCount.get(before)
    if (left?.delete(user) === true && left.size === 0) this.#byCount.delete(before)
    if (now > 0) this.#byCount.set(now, (this.#byCount.get(now) ?? new Set<string>()).add(user))
    if (now > this.#most || !this.#byCount.has(this.#most)) this.#most = now
  }

  /** The newest connection of the user with the most, if that user has at least `min`. Never the administrator's. */
  #newestOfLargest(min: number): { user: string; connection: Connection } | undefined {
    if (this.#most < min) return undefined
    const user = this.#byCount.get(this.#most)!.values().next().value!
    return { user, connection: [...this.#byUser.get(user)!].at(-1)! }
  }
}
