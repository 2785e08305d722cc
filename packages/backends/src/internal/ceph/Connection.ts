/**
 * One connection to a Ceph cluster. Starts asynchronous calls of the C library librados and waits for their results.
 * `Cluster.ts` uses one at a time, and replaces it when it is lost.
 *
 * No call waits on the event loop's thread. The library answers by a callback, and its thread waits until JavaScript
 * has taken the response.
 */
import { codes, toStoreError, notConnected } from "./radosError.ts"
import { askMonitor, inThread, load, type Librados } from "./librados.ts"

export interface Options {
  /** How error messages name the store. */
  readonly storeLabel: string
  readonly client: string
  /** The key of the client. Without it, the library looks for a keyring in its usual places. */
  readonly key: string | undefined
  readonly monitors: string
  readonly pool: string
  readonly namespace: string
  /** Longest wait for one response, in seconds. */
  readonly responseTimeoutSeconds: number
}

/** Connecting may take this many times `responseTimeoutSeconds`, because several monitors may have to be tried. */
const connectPatience = 3

/** Starts an asynchronous call. Returns a negative code if it can't be started. */
export type StartCall = (connection: Connection, completion: bigint) => number

export class Connection {
  readonly lib: Librados
  /** librados's handle for calls to the pool and namespace of the store. */
  readonly io: bigint
  private readonly handle: bigint
  /** The registered callbacks of the library: for a completed call, for a notification, and for a failed watch. */
  private readonly callbacks: ReadonlyArray<bigint>
  private readonly pending = new Map<bigint, (code: number) => void>()
  private readonly responseTimeoutMillis: number
  private readonly scratch = Buffer.alloc(8)
  private watched = ""
  /** librados's handle for the watch of the object `watched`, while there is one. */
  private cookie: bigint | undefined
  private onNotified: () => void = () => {}
  private onWatchLost: () => void = () => {}

  private constructor(lib: Librados, handle: bigint, io: bigint, responseTimeoutSeconds: number) {
    this.responseTimeoutMillis = responseTimeoutSeconds * 1000
    this.lib = lib
    this.handle = handle
    this.io = io
    const { callbacks, koffi } = lib
    this.callbacks = [
      koffi.register((completion: bigint) => this.finish(completion, lib.result(completion)), callbacks.completed),
      koffi.register((_: bigint, notify: bigint, cookie: bigint) => this.notified(notify, cookie), callbacks.notified),
      koffi.register(() => this.onWatchLost(), callbacks.failed)
    ]
  }

  /** Connects, or rejects with a `StoreError`. */
  static async open(options: Options): Promise<Connection> {
    const lib = await load()
    const out = Buffer.alloc(8)
    const check = (code: number): void => {
      if (code < 0) throw toStoreError(options.storeLabel, code)
    }
    check(lib.create(out, "ceph", `client.${options.client}`, 0n))
    const handle = out.readBigUInt64LE()
    const connectSeconds = String(connectPatience * options.responseTimeoutSeconds)
    try {
      const settings = {
        mon_host: options.monitors,
        ...(options.key === undefined ? {} : { key: options.key }),
        client_mount_timeout: connectSeconds,
        rados_mon_op_timeout: connectSeconds,
        rados_osd_op_timeout: String(options.responseTimeoutSeconds),
        log_to_stderr: "false",
        err_to_stderr: "false",
        log_file: ""
      }
      for (const [name, value] of Object.entries(settings)) check(lib.set(handle, name, value))
      const connected = await inThread(lib.connect, handle)
      if (connected === codes.timedOut) throw notConnected(options)
      check(connected)
      const pool = lib.koffi.alloc("uint8_t", 8)
      try {
        check(await inThread(lib.openPool, handle, options.pool, pool))
        lib.copy(out, pool, 8)
      } finally {
        lib.koffi.free(pool)
      }
      const io = out.readBigUInt64LE()
      lib.setNamespace(io, options.namespace)
      return new Connection(lib, handle, io, options.responseTimeoutSeconds)
    } catch (error) {
      await inThread(lib.shutdown, handle)
      throw error
    }
  }

  /** Sends a command to a monitor. Returns its response. */
  ask(command: Readonly<Record<string, unknown>>): Promise<string> {
    return askMonitor(this.lib, this.handle, command)
  }

  /** Runs a call. Resolves to its result code. */
  call(start: StartCall): Promise<number> {
    const { lib, pending, scratch } = this
    lib.completion(null, this.callbacks[0], scratch)
    const completion = scratch.readBigUInt64LE(0)
    return new Promise((resolve) => {
      pending.set(completion, resolve)
      const code = start(this, completion)
      if (code < 0) this.finish(completion, code)
    })
  }

  private finish(completion: bigint, code: number): void {
    const { pending } = this
    const resolve = pending.get(completion)
    pending.delete(completion)
    this.lib.release(completion)
    resolve?.(code)
  }

  /** Calls `onNotified` when a process has notified the watchers of an object, until `onWatchLost` is called once. */
  async watch(object: string, onNotified: () => void, onWatchLost: () => void): Promise<number> {
    await this.unwatch()
    const { callbacks, io, lib } = this
    this.onNotified = onNotified
    this.watched = object
    this.onWatchLost = () => {
      this.onWatchLost = () => {}
      onWatchLost()
    }
    const out = lib.koffi.alloc("uint8_t", 8)
    const code = await this.call((_, completion) =>
      lib.watch(io, object, completion, out, callbacks[1], callbacks[2], 0, null)
    )
    lib.copy(this.scratch, out, 8)
    if (code >= 0) this.cookie = this.scratch.readBigUInt64LE(0)
    lib.koffi.free(out)
    return code
  }

  private async unwatch(): Promise<void> {
    const { cookie, lib } = this
    if (cookie === undefined) return
    this.cookie = undefined
    await this.call(({ io }, completion) => lib.unwatch(io, cookie, completion))
  }

  private notified(notify: bigint, cookie: bigint): void {
    this.lib.acknowledge(this.io, this.watched, notify, cookie, null, 0)
    this.onNotified()
  }

  /** Waits for the calls in flight, and disconnects. */
  async close(): Promise<void> {
    const { callbacks, handle, io, lib, pending } = this
    this.onNotified = this.onWatchLost = () => {}
    void this.unwatch()
    const until = performance.now() + 2 * this.responseTimeoutMillis
    while (pending.size > 0 && performance.now() < until) await new Promise((go) => setTimeout(go, 1))
    // Closing the library during a call can crash the process, so it stays open if one does not end in time.
    if (pending.size > 0) return
    await inThread(lib.flushWatches, handle)
    await inThread(lib.closePool, io)
    await inThread(lib.shutdown, handle)
    for (const callback of callbacks) lib.koffi.unregister(callback)
  }
}
