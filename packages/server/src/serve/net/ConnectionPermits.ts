/**
 * Shares `maxConnections` among the users of a server. While there is capacity, a user may open any number. On a full
 * server, the user with the most connections gives one up for a user with fewer, and always for the administrator.
 * Visitors without a login share the permits of their one user in the same way, by their addresses.
 */
import type { Identity } from "../../auth/Authenticator.ts"
import { isAnonymous } from "../../protocol/connection/userNames.ts"

export class ConnectionPermits<Connection> {
  private readonly max: number
  /** Each user's connections, the oldest first. No set is empty. */
  private readonly byUser = new Map<Identity, Set<Connection>>()
  /**
   * The users with each number of connections, without the administrator. The clients that a full server refuses try
   * again and again, so it must not look at all users for each of them.
   */
  private readonly byCount = new Map<number, Set<string>>()
  /** The highest key of `byCount`, or 0. */
  private maxCount = 0
  /** A nested instance for the connections of visitors without a login. It treats each address as a user. */
  private visitors: ConnectionPermits<Connection> | undefined
  private readonly addresses = new Map<Connection, string>()
  size = 0

  constructor(max: number) {
    this.max = max
  }

  /** Adds a connection. Returns `"full"` if it gets no permit, or the connection that the caller must close for it. */
  add(
    user: Identity,
    connection: Connection,
    address = ""
  ): "full" | { user: string; connection: Connection } | undefined {
    const own = this.byUser.get(user) ?? new Set<Connection>()
    const isFull = this.size >= this.max
    const evicted = isFull ? this.evictedFor(user, address) : undefined
    if (isFull && evicted === undefined) return "full"
    if (evicted !== undefined) this.remove(evicted.user, evicted.connection)
    this.byUser.set(user, own.add(connection))
    this.recount(user, own.size - 1, own.size)
    if (!isAnonymous(user)) return evicted
    this.visitors ??= new ConnectionPermits(Number.POSITIVE_INFINITY)
    this.visitors.add(keyOf(address), connection)
    this.addresses.set(connection, address)
    return evicted
  }

  /** Idempotent. */
  remove(user: Identity, connection: Connection): void {
    const own = this.byUser.get(user)
    if (own?.delete(connection) !== true) return
    if (own.size === 0) this.byUser.delete(user)
    this.recount(user, own.size + 1, own.size)
    if (!isAnonymous(user)) return
    this.visitors!.remove(keyOf(this.addresses.get(connection)!), connection)
    this.addresses.delete(connection)
  }

  /** Notes that a user has one connection more or less. */
  private recount(user: Identity, before: number, now: number): void {
    this.size += now - before
    if (user === undefined) return
    const left = this.byCount.get(before)
    if (left?.delete(user) === true && left.size === 0) this.byCount.delete(before)
    if (now > 0) this.byCount.set(now, (this.byCount.get(now) ?? new Set<string>()).add(user))
    if (now > this.maxCount || !this.byCount.has(this.maxCount)) this.maxCount = now
  }

  /** On a full server, returns the connection that must make room for a new one of this user, if any. */
  private evictedFor(user: Identity, address: string): { user: string; connection: Connection } | undefined {
    // With a difference of one, two users would take the permit from each other forever.
    const min = user === undefined ? 1 : (this.byUser.get(user)?.size ?? 0) + 2
    if (this.maxCount >= min) return this.newestOfLargest()
    const other = isAnonymous(user) ? this.visitors && this.visitors.evictedFor(keyOf(address), "") : undefined
    return other && { user: user!, connection: other.connection }
  }

  /** The newest connection of the user with the most connections. The administrator is never chosen. */
  private newestOfLargest(): { user: string; connection: Connection } {
    const user = this.byCount.get(this.maxCount)!.values().next().value!
    if (isAnonymous(user)) return { user, connection: this.visitors!.newestOfLargest().connection }
    return { user, connection: [...this.byUser.get(user)!].at(-1)! }
  }
}

/** A forged address must not look like the name of the anonymous user. */
const keyOf = (address: string): string => `@${address}`
