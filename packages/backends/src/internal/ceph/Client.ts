/**
 * The librados client that all stores of this process share if they have the same monitors, user, key and
 * `responseTimeout`. A connection of librados has about 12 threads, so one for each store would not scale to tenants or
 * partitions.
 *
 * - **One thread.** Connecting, asking a monitor and disconnecting block a thread of libuv's pool, in an outage for
 *   seconds. The application needs that pool for files and DNS. So these *blocking steps* run one after the other, and
 *   stores that need the same step share it. That order also keeps a connection open while a step uses it.
 * - **Reconnecting.** Calls use the old connection until the new one has opened all pools. The old connection then ends
 *   its watches, and closes after its last call. The stores renew their watches on the new one.
 * - **Pools.** A pool name is pinned to the pool that this client first opened under it. If that pool is deleted and
 *   created again, the new pool may be in the middle of an import, so no connection opens it. A client without stores
 *   disconnects, but keeps the pinned names, because idle tenants close and reopen automatically.
 * - **Hung monitors.** Reads and writes need no monitor, so a further store in an open pool hardly waits for one. It
 *   opens with the last known state of the pool, while the client connects to another monitor.
 */
import { setImmediate as nextIteration } from "node:timers/promises"
import { Connection, type Options } from "./Connection.ts"
import type { Librados } from "./librados.ts"
import { codes, notConnected, toStoreError } from "./radosError.ts"
import { retry } from "./retry.ts"
import { within } from "./within.ts"

/** What a monitor says of a pool. */
export interface PoolState {
  readonly copies: number
  /** With fewer copies, the pool takes no writes. */
  readonly minCopies: number
}

/** A pool that a store may use. */
export interface OpenPool {
  /** `undefined` if the user may not query the monitors for it. */
  readonly state: PoolState | undefined
  /** Whether no monitor has responded in time. `state` may then be outdated, and the name may mean another pool. */
  readonly isLastKnown: boolean
}

/** An entry of `ceph osd pool ls detail`. */
interface ListedPool {
  readonly pool_id: number
  readonly pool_name: string
  readonly size: number
  readonly min_size: number
  readonly flags_names: string
}

/** All pools, or the negative code with which the request has failed. */
type Listing = ReadonlyArray<ListedPool> | number

/** How many times opening retries a step that needs a monitor, because several monitors may have to be tried. */
const monitorRetries = 2

/**
 * These retries wait this many times `responseTimeout`. A slow monitor needs that, because each try begins anew. With
 * more, a shutdown during an opening would take too long.
 */
const retryTimeoutFactor = 2

/** How long a further store in an open pool waits for a monitor, in milliseconds. */
const monitorWaitMillis = 500

/**
 * How long a store that gives up still waits for the blocking steps, in milliseconds. If the process exits while
 * librados connects or disconnects, it can abort. With a monitor that responds, these steps are much shorter.
 */
export const lastStepMillis = 1000

const radosClients = new Map<string, Client>()

export class Client {
  /** Defined from a successful `openPool` until the last `release`. */
  connection: Connection | undefined
  /** Set while a connection is being made. Resolves to a result code. */
  connecting: Promise<number> | undefined
  private readonly lib: Librados
  private readonly options: Options
  private storeCount = 0
  /** The pool identity (`Connection.ts`) for each name that was opened. */
  private readonly pools = new Map<string, string>()
  private listing: Promise<Listing> | undefined
  /** The last response of a monitor, unless the client has disconnected since. */
  private lastListing: Listing | undefined
  private lastStep: Promise<unknown> = Promise.resolve()
  /** Resolves when the replaced connections have closed. */
  private retired: Promise<void> = Promise.resolve()

  private constructor(lib: Librados, options: Options) {
    this.lib = lib
    this.options = options
  }

  /** Returns the client for these options, which may not be connected yet. Call `release` once. */
  static acquire(lib: Librados, { client, key, monitors, responseTimeoutSeconds }: Options): Client {
    const options = { monitors, client, key, responseTimeoutSeconds }
    const id = JSON.stringify(options)
    const shared = radosClients.get(id) ?? new Client(lib, options)
    radosClients.set(id, shared)
    shared.storeCount++
    return shared
  }

  /**
   * Disconnects if this was the last store. Waits for that, and keeps the thread alive, at most twice the
   * `responseTimeout`: once for a blocking step, and once for the last call.
   */
  async release(): Promise<void> {
    if (--this.storeCount > 0) return
    const closed = this.runSerially(() => {
      if (this.storeCount === 0) this.switchTo(undefined)
    }).then(() => this.retired)
    await within(2000 * this.options.responseTimeoutSeconds, closed)
  }

  /** If no store is left, waits a moment for the blocking steps, so that the process can exit. */
  async finishSteps(): Promise<void> {
    const finish = async () => {
      let finished: unknown
      while (this.storeCount === 0 && finished !== this.lastStep) {
        finished = this.lastStep
        await finished
        // The end of one step may begin another.
        await nextIteration()
      }
    }
    await within(lastStepMillis, finish())
  }

  /** Opens a pool, or uses its last known state if it is open and no monitor responds. Rejects with a `StoreError`. */
  async openPool(name: string, storeLabel: string): Promise<OpenPool> {
    const last = this.pools.has(name) ? this.lastListing : undefined
    const current = this.connectAndList()
    const listing = await (last === undefined ? current : within(monitorWaitMillis, current))
    const state = await this.openListed(name, listing ?? this.lastListing ?? codes.closed, storeLabel)
    return { state, isLastKnown: listing === undefined }
  }

  /** Waits for a monitor, and rejects with a `StoreError` unless the name still means the pool that is open. */
  async confirmPool(name: string, storeLabel: string): Promise<void> {
    await this.openListed(name, await this.connectAndList(), storeLabel)
  }

  private connectAndList(): Promise<Listing> {
    return retry(monitorRetries, async (tries) => {
      const { connection } = this
      // A connection keeps the capabilities that its user had when it was made. After a denial, the user may have more.
      const isUsable = connection !== undefined && !connection.wasDenied && !connection.isMonitorSilent
      const connected = isUsable ? 0 : await this.connect(tries === 0 ? 1 : retryTimeoutFactor)
      return this.connection === undefined ? connected : this.listPools()
    })
  }

  /** Opens a pool after `listPools`. To look up an unknown name, the library waits for a monitor without a time limit. */
  private async openListed(name: string, listing: Listing, storeLabel: string): Promise<PoolState | undefined> {
    const refusal = (code: number) => notConnected({ ...this.options, storeLabel }, code)
    if (listing === codes.closed) throw toStoreError(storeLabel, listing)
    if (typeof listing === "number" && (this.connection === undefined || listing === codes.timedOut))
      throw refusal(listing)
    const known = this.pools.get(name)
    const listed = findPool(name, listing)
    if (known !== undefined && listed !== undefined && !isSamePool(known, listed))
      throw toStoreError(storeLabel, codes.poolDeleted)
    const opened = known ?? (await retry(monitorRetries, () => this.runSerially(() => this.addPool(name, listing))))
    // The monitors send no map of the cluster to a user without the capability.
    if (opened === codes.timedOut && listing === codes.denied) throw refusal(listing)
    if (typeof opened === "number") throw toStoreError(storeLabel, opened)
    return listed && { copies: listed.size, minCopies: listed.min_size }
  }

  private async addPool(name: string, listing: Listing): Promise<string | number> {
    const known = this.pools.get(name)
    if (known !== undefined) return known
    if (this.storeCount === 0 || this.connection === undefined) return codes.closed
    let opened = await this.connection.openPool(name)
    // An idle connection receives no new cluster maps, so it may still resolve this name to a deleted pool.
    if (typeof opened === "string" && typeof listing !== "number" && !isSamePool(opened, findPool(name, listing)))
      opened = (await this.replaceConnection()) || (await this.connection.openPool(name))
    if (typeof opened === "string") this.pools.set(name, opened)
    return opened
  }

  /** Asks a monitor whether a pool is full or at its quota. Without a response, it counts as not full. */
  async isFull(name: string): Promise<boolean> {
    return (
      findPool(name, await this.listPools())
        ?.flags_names.split(",")
        .includes("full") === true
    )
  }

  private listPools(): Promise<Listing> {
    return (this.listing ??= this.runSerially(async () => {
      const listing: Listing =
        this.storeCount === 0 || this.connection === undefined
          ? codes.closed
          : await this.connection.ask({ prefix: "osd pool ls", detail: "detail" })
      this.listing = undefined
      if (listing !== codes.timedOut && listing !== codes.closed) this.lastListing = listing
      return listing
    }))
  }

  /** Makes a new connection, or joins the attempt in progress. If that fails, the old one stays. */
  connect(timeoutFactor = 1): Promise<number> {
    return (this.connecting ??= this.runSerially(() => this.replaceConnection(timeoutFactor)).finally(
      () => (this.connecting = undefined)
    ))
  }

  private async replaceConnection(timeoutFactor = 1): Promise<number> {
    if (this.storeCount === 0) return codes.closed
    const connection = await Connection.open(
      this.lib,
      this.options,
      timeoutFactor * this.options.responseTimeoutSeconds
    )
    if (typeof connection === "number") return connection
    for (const [name, identity] of this.pools) {
      const opened = await connection.openPool(name, identity)
      if (typeof opened === "string" || opened === codes.notFound) continue
      await connection.close()
      return opened
    }
    this.switchTo(connection)
    return 0
  }

  private switchTo(next: Connection | undefined): void {
    const { connection, retired } = this
    this.connection = next
    if (next === undefined) this.lastListing = undefined
    if (connection === undefined) return
    this.retired = connection
      .drain()
      .then(() => this.runSerially(() => connection.close()))
      .then(() => retired)
  }

  /** Runs a blocking step after all earlier ones. */
  private runSerially<A>(step: () => A | Promise<A>): Promise<A> {
    const result = this.lastStep.then(step)
    this.lastStep = result.catch(() => {})
    return result
  }
}

const isSamePool = (identity: string, listed: ListedPool | undefined): boolean =>
  listed !== undefined && identity.endsWith(`/${listed.pool_id}`)

const findPool = (name: string, listing: Listing): ListedPool | undefined =>
  typeof listing === "number" ? undefined : listing.find((each) => each.pool_name === name)
