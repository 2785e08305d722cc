/**
 * Bounds the memory that all browser clients of a server take together. Each connection has an *account* for all that
 * it causes: its calls, its messages in both directions, and the results of its live queries.
 *
 * Refusing the next call, as `Workload` does, would not be enough. The size of a result is known only after the call,
 * and the next caller is rarely the greedy one. So the server closes connections instead.
 *
 * While there is capacity, anyone may use it. Beyond `maxClientBytes`, the server finds the user who takes the most
 * memory, then that user's address that takes the most, and closes the largest connection from there. All visitors
 * without a login count as one user.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { wholeOption } from "@weft/domain/unstable"

/** Limits on the memory that a server uses for its clients. */
export interface MemoryLimits {
  /**
   * Bytes of memory for all WebSockets together, with their calls, messages and live results. Beyond it, the user who
   * uses the most memory loses its largest connection. Default: a quarter of the heap's limit.
   */
  readonly maxClientBytes?: number | undefined
  /**
   * Bytes of memory for the live results of one connection, with the data that they have read. A query beyond it fails
   * with `LimitExceeded`. Default: a quarter of `maxClientBytes`, and at most 64 MiB.
   */
  readonly maxLiveBytes?: number | undefined
}

/** Data that several connections may share, such as the result of a shared query. Its size never changes. */
export interface Shared {
  readonly bytes: number
}

/**
 * A node in the tree of memory use: the server, below it the users, below each user its addresses, and below these the
 * connections. `bytes` is the sum of a node's `children`, in which each `Shared` thing counts only once.
 */
class UsageNode {
  bytes = 0
  readonly children = new Map<string | Account, UsageNode>()
  /**
   * For a connection, how many times it holds each shared thing. For other nodes, how many of their children hold it.
   */
  private readonly held = new Map<Shared, number>()
  readonly parent: UsageNode | undefined
  private readonly key: string | Account

  constructor(parent?: UsageNode, key: string | Account = "") {
    this.parent = parent
    this.key = key
    parent?.children.set(key, this)
  }

  child(key: string | Account): UsageNode {
    return this.children.get(key) ?? new UsageNode(this, key)
  }

  add(bytes: number): void {
    this.bytes += bytes
    this.parent?.add(bytes)
  }

  hold(thing: Shared, times: number): void {
    const before = this.held.get(thing) ?? 0
    const after = before + times
    if (after === 0) this.held.delete(thing)
    else this.held.set(thing, after)
    if (before > 0 && after > 0) return
    this.bytes += Math.sign(times) * thing.bytes
    this.parent?.hold(thing, Math.sign(times))
  }

  /**
   * The connection to evict, found by descending into the largest child at each level. Of equal children it takes the
   * newest, so that older connections survive long enough to get their responses.
   */
  get largest(): Account {
    if (typeof this.key !== "string") return this.key
    return [...this.children.values()].reduce((most, child) => (child.bytes >= most.bytes ? child : most)).largest
  }

  remove(): void {
    for (const [thing, times] of this.held) this.hold(thing, -times)
    this.add(-this.bytes)
    this.parent?.children.delete(this.key)
    if (this.parent?.children.size === 0) this.parent.remove()
  }
}

/**
 * The limit of the heap. This avoids an `import` of `node:v8`, because a browser bundle may import this file, and its
 * bundler would refuse that.
 */
const heapBytes = (): number => process.getBuiltinModule("node:v8").getHeapStatistics().heap_size_limit

export class Memory {
  readonly limits: { readonly [Name in keyof MemoryLimits]-?: number }
  readonly total = new UsageNode()

  /** Throws `RangeError` if a limit is no whole number. */
  constructor({ maxClientBytes = Math.ceil(heapBytes() / 4), maxLiveBytes }: MemoryLimits) {
    this.limits = {
      maxClientBytes: wholeOption("maxClientBytes", maxClientBytes, 1),
      maxLiveBytes: wholeOption("maxLiveBytes", maxLiveBytes ?? Math.min(Math.ceil(maxClientBytes / 4), 2 ** 26), 1)
    }
  }
}

/** The pseudo-user to which each connection belongs until its handshake has ended. No real user has this name. */
export const unauthenticated = "\0unauthenticated"

/** The memory of one connection. Any growth may evict this account or others. A closed account counts nothing. */
export class Account {
  /** The bytes that count towards `maxLiveBytes`. `KeptResult` updates this field. */
  liveBytes = 0
  readonly memory: Memory
  private readonly onEviction: (why: string) => void
  private readonly calls = new Set<{ interruptUnsafe(): void }>()
  private share: UsageNode | undefined

  /**
   * `onEviction` must end the connection. It may be called at any time, even while another connection is being served.
   */
  constructor(memory: Memory, address: string, onEviction: (why: string) => void) {
    this.memory = memory
    this.onEviction = onEviction
    this.share = memory.total.child(unauthenticated).child(address).child(this)
  }

  get isClosed(): boolean {
    return this.share === undefined
  }

  /**
   * Objects whose identity stands for the account's user and address, for use as keys. `undefined` once it is closed.
   */
  get owners(): { readonly user: object; readonly address: object } | undefined {
    const address = this.share?.parent
    return address && { user: address.parent!, address }
  }

  /**
   * Moves the account to its user after the handshake. `undefined` is the administrator. Call it before the account
   * holds anything `Shared`.
   */
  assignTo(user: string | undefined, address: string): void {
    if (this.share === undefined) return
    const { bytes } = this.share
    this.share.remove()
    const ofUser = this.memory.total.child(user ?? "")
    this.share = ofUser.child(address).child(this)
    this.share.add(bytes)
  }

  /** Counts more bytes. A negative number releases bytes. */
  add(bytes: number): void {
    this.share?.add(bytes)
    this.evictExcess()
  }

  replace(before: Shared | undefined, after: Shared | undefined): void {
    if (before === after) return
    if (before !== undefined) this.share?.hold(before, -1)
    if (after !== undefined) this.share?.hold(after, 1)
    this.evictExcess()
  }

  /** Counts bytes while a call runs. An eviction interrupts the call. */
  during<A, E, R>(bytes: number, call: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.withFiber((fiber) => {
      const counted = Effect.suspend(() => {
        this.calls.add(fiber)
        this.add(bytes)
        return this.isClosed ? Effect.interrupt : call
      })
      return Effect.onExitPrimitive(counted, () => void (this.calls.delete(fiber) && this.add(-bytes)))
    })
  }

  /** Idempotent. */
  close(): void {
    this.share?.remove()
    this.share = undefined
    // Interrupt the calls right away. They would notice the closed socket only after the server has read all other
    // sockets, and by then other connections could have taken the freed memory many times over.
    queueMicrotask(() => this.calls.forEach((call) => call.interruptUnsafe()))
  }

  private evictExcess(): void {
    const { limits, total } = this.memory
    while (total.bytes > limits.maxClientBytes) {
      const { largest } = total
      const why = `clients took more than ${limits.maxClientBytes} bytes of memory (maxClientBytes). The user with the most lost a connection of ${largest.share!.bytes} bytes`
      largest.close()
      largest.onEviction(why)
    }
  }
}

/** The account of the present connection, if it is one of Weft's own WebSockets. */
export const CurrentAccount = Context.Reference<Account | undefined>("@weft/server/CurrentAccount", {
  defaultValue: () => undefined
})
