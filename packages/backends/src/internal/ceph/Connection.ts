/**
 * One connection to a Ceph cluster: a handle of the C library librados, with its pools, calls and watches. `Client.ts`
 * shares it among stores, and replaces it when it is lost.
 *
 * No call waits on the event loop's thread. The library responds by a callback, and its thread waits until JavaScript
 * has taken the response. The methods that *block* wait in a thread of libuv's pool. Run only one of these at a time.
 * Even `process.exit` waits for such a thread, so each wait for a monitor is short.
 */
import { codes } from "./radosError.ts"
import { askMonitor, inThread, type Librados } from "./librados.ts"

export interface Options {
  readonly monitors: string
  readonly client: string
  /** The key of the client. Without it, the library looks for a keyring in its usual places. */
  readonly key: string | undefined
  /** Longest wait for one response, in seconds. */
  readonly responseTimeoutSeconds: number
}

/** Where the objects of a store are. */
export interface Location {
  readonly pool: string
  readonly namespace: string
}

/** Starts an asynchronous call on librados's handle for a location. Returns a negative code if it can't be started. */
export type StartCall = (io: bigint, completion: bigint) => number

export interface Watcher {
  readonly object: string
  /** Called when a process has notified the watchers of the object. */
  readonly onNotified: () => void
  /** Called at most once, if the watch has ended by itself or with its connection. */
  readonly onLost: () => void
}

interface Watch extends Watcher {
  readonly location: Location
  readonly end: () => void
}

/**
 * By default, librados blocks its caller at 1,024 operations or 100 MiB in flight. The calls to one stuck pool would
 * use that up, and stop the event loop. So both limits are effectively disabled, and each store has its own limit
 * (`CallsInFlight.ts`).
 */
const noLimit = String(2 ** 50)

export class Connection {
  /** Whether the cluster has blocklisted this connection. That is permanent. */
  isBlocklisted = false
  /** Whether a call has failed for lack of a capability. */
  wasDenied = false
  /** Whether the last command to a monitor has timed out. librados stays with a hung monitor for 30 seconds. */
  isMonitorSilent = false
  private readonly lib: Librados
  private readonly handle: bigint
  /** The registered callbacks of the library: for a completed call, for a notification, and for a failed watch. */
  private readonly callbacks: ReadonlyArray<bigint>
  /** librados's handle for each open pool, and the namespace that is set on it. */
  private readonly pools = new Map<string, { readonly io: bigint; namespace: string }>()
  private readonly pending = new Map<bigint, (code: number) => void>()
  /** The watches that have not ended, by the number that the library passes to its callbacks. */
  private readonly watches = new Map<bigint, Watch>()
  private lastWatch = 0n
  /** Calls in flight, and watches that the library still has. */
  private refCount = 0
  private onUnused: (() => void) | undefined
  private readonly scratch = Buffer.alloc(8)

  private constructor(lib: Librados, handle: bigint) {
    this.lib = lib
    this.handle = handle
    const { callbacks, koffi } = lib
    this.callbacks = [
      koffi.register((completion: bigint) => this.finish(completion, lib.result(completion)), callbacks.completed),
      koffi.register(this.notified.bind(this), callbacks.notified),
      koffi.register(this.onWatchLost.bind(this), callbacks.failed)
    ]
  }

  /** Connects, or resolves to a negative code. Blocks. Each wait for a monitor ends after `monitorSeconds`. */
  static async open(lib: Librados, options: Options, monitorSeconds: number): Promise<Connection | number> {
    const out = Buffer.alloc(8)
    let code: number = lib.create(out, "ceph", `client.${options.client}`, 0n)
    if (code < 0) return code
    const handle = out.readBigUInt64LE()
    const settings = {
      mon_host: options.monitors,
      ...(options.key === undefined ? {} : { key: options.key }),
      client_mount_timeout: String(monitorSeconds),
      rados_mon_op_timeout: String(monitorSeconds),
      rados_osd_op_timeout: String(options.responseTimeoutSeconds),
      objecter_inflight_ops: noLimit,
      objecter_inflight_op_bytes: noLimit,
      log_to_stderr: "false",
      err_to_stderr: "false",
      log_file: ""
    }
    for (const [name, value] of Object.entries(settings)) code ||= lib.set(handle, name, value)
    code ||= await inThread(lib.connect, handle)
    if (code === 0) return new Connection(lib, handle)
    await inThread(lib.shutdown, handle)
    // If a slow monitor lets the time run out, librados may return 1 instead of an error.
    return code > 0 ? codes.timedOut : code
  }

  /** Sends a command to a monitor. Resolves to its parsed response, or to a negative code. Blocks. */
  async ask<A>(command: Readonly<Record<string, unknown>>): Promise<A | number> {
    const response = await askMonitor(this.lib, this.handle, command)
      .then((text): A => JSON.parse(text))
      .catch(({ cause }: Error) => (typeof cause === "number" ? cause : codes.invalid))
    this.isMonitorSilent = response === codes.timedOut
    return response
  }

  /**
   * Opens a pool. Resolves to its *pool identity*, `CLUSTER_ID/POOL_ID`, or to a negative code. A pool that lacks the
   * `expected` identity counts as not found. Blocks.
   */
  async openPool(name: string, expected?: string): Promise<string | number> {
    const { handle, lib, scratch } = this
    const out = lib.koffi.alloc("uint8_t", 8)
    const code = await inThread(lib.openPool, handle, name, out)
    lib.copy(scratch, out, 8)
    lib.koffi.free(out)
    if (code < 0) return code
    const io = scratch.readBigUInt64LE()
    const clusterId = Buffer.alloc(37)
    lib.clusterId(handle, clusterId, clusterId.length)
    const identity = `${clusterId.toString("latin1", 0, 36)}/${lib.poolId(io)}`
    if (identity !== (expected ?? identity)) {
      lib.closePool(io)
      return codes.notFound
    }
    this.pools.set(name, { io, namespace: "" })
    return identity
  }

  /** Whether an open pool still has its name, in the last map of the cluster that a monitor or an osd has sent. */
  hasPool(name: string): boolean {
    const io = this.pools.get(name)?.io
    // librados fails if the name and its zero byte don't fit.
    const found = Buffer.alloc(Buffer.byteLength(name) + 1)
    return io !== undefined && this.lib.poolName(io, found, found.length) >= 0 && found.toString() === `${name}\0`
  }

  /** Runs a call. Resolves to its result code. */
  call(location: Location, start: StartCall): Promise<number> {
    const { lib, pending, scratch } = this
    const io = this.ioFor(location)
    if (io === undefined) return Promise.resolve(codes.poolDeleted)
    lib.completion(null, this.callbacks[0], scratch)
    const completion = scratch.readBigUInt64LE(0)
    this.refCount++
    return new Promise((resolve) => {
      pending.set(completion, resolve)
      const code = start(io, completion)
      if (code < 0) this.finish(completion, code)
    })
  }

  /**
   * Returns the handle of a pool, set to a namespace. All stores of the pool share it, so start the call before the next
   * `await`. The library copies the namespace into the call.
   */
  private ioFor({ namespace, pool }: Location): bigint | undefined {
    const open = this.pools.get(pool)
    if (open !== undefined && open.namespace !== namespace) {
      this.lib.setNamespace(open.io, namespace)
      open.namespace = namespace
    }
    return open?.io
  }

  private finish(completion: bigint, code: number): void {
    const resolve = this.pending.get(completion)
    this.pending.delete(completion)
    this.lib.release(completion)
    if (code === codes.shutDown) this.isBlocklisted = true
    if (code === codes.notPermitted || code === codes.denied) this.wasDenied = true
    resolve?.(code)
    this.releaseRef()
  }

  private releaseRef(): void {
    if (--this.refCount === 0) this.onUnused?.()
  }

  /**
   * Begins a watch. `started` resolves to a result code. After `end`, or a negative code, the watcher is not called
   * again.
   */
  watch(location: Location, watcher: Watcher): { readonly started: Promise<number>; readonly end: () => void } {
    const { callbacks, lib, scratch } = this
    const id = ++this.lastWatch
    const ended = Promise.withResolvers<void>()
    const end = (): void => {
      this.watches.delete(id)
      ended.resolve()
    }
    this.watches.set(id, { ...watcher, location, end })
    this.refCount++
    const out = lib.koffi.alloc("uint8_t", 8)
    const started = this.call(location, (io, completion) =>
      lib.watch(io, watcher.object, completion, out, callbacks[1], callbacks[2], 0, id)
    )
    void started.then(async (code) => {
      lib.copy(scratch, out, 8)
      lib.koffi.free(out)
      const cookie = scratch.readBigUInt64LE(0)
      if (code < 0) end()
      await ended.promise
      if (code >= 0) await this.call(location, (io, completion) => lib.unwatch(io, cookie, completion))
      this.releaseRef()
    })
    return { started, end }
  }

  private notified(id: bigint, notify: bigint, cookie: bigint): void {
    const watch = this.watches.get(id)
    if (watch === undefined) return
    this.lib.acknowledge(this.ioFor(watch.location), watch.object, notify, cookie, null, 0)
    watch.onNotified()
  }

  private onWatchLost(id: bigint): void {
    const watch = this.watches.get(id)
    watch?.end()
    watch?.onLost()
  }

  /** Ends all watches, and waits for the last call. Start no call afterwards. */
  async drain(): Promise<void> {
    for (const id of this.watches.keys()) this.onWatchLost(id)
    if (this.refCount > 0) await new Promise<void>((resolve) => (this.onUnused = resolve))
  }

  /** Frees the handles. No call may be in flight, so `drain` first. Blocks. */
  async close(): Promise<void> {
    const { callbacks, handle, lib } = this
    await inThread(lib.flushWatches, handle)
    for (const { io } of this.pools.values()) await inThread(lib.closePool, io)
    await inThread(lib.shutdown, handle)
    for (const callback of callbacks) lib.koffi.unregister(callback)
  }
}
