/**
 * The few operations on a Ceph cluster that a store needs: atomic writes, reads and notifications. They work on an
 * object's omap, which is its sorted map of names to values.
 *
 * Each store has one `Cluster`, with its own limits on calls in flight. So a store whose calls are stuck holds up no
 * other, although they share a connection (`Client.ts`). If the cluster blocklists that connection, or does not respond
 * to this store, the client reconnects.
 *
 * An *osd* is a storage server of Ceph. An object's *guard* is its compare-and-swap token: a short string in an
 * attribute, which a write compares and replaces atomically.
 */
import { isMainThread } from "node:worker_threads"
import { CallsInFlight } from "./CallsInFlight.ts"
import { Client, type OpenPool } from "./Client.ts"
import type { Connection, Location, Options as ClientOptions, StartCall } from "./Connection.ts"
import { checkCredentials } from "./credentials.ts"
import { codes, toStoreError } from "./radosError.ts"
import { load, type Librados } from "./librados.ts"
import { within } from "./within.ts"

export interface Options extends ClientOptions, Location {
  /** How error messages name the store. */
  readonly storeLabel: string
  /** An object that opening reads while it waits for a late monitor, so that an osd sends its map of the cluster. */
  readonly probedObject?: string | undefined
}

/** One atomic write to an object. All checks see the object as it was before the write. */
export interface AtomicWrite {
  /** Creates the object if it is absent. */
  readonly create?: boolean | undefined
  /** The write does nothing unless these entries have these values. An absent entry counts as empty. */
  readonly expect: ReadonlyArray<readonly [name: string, value: Uint8Array]>
  /**
   * The write does nothing unless the object's guard is this text. An osd has the guard in memory, so this check is
   * faster than that of an entry.
   */
  readonly guard?: string | undefined
  readonly nextGuard?: string | undefined
  readonly put: ReadonlyArray<readonly [name: string, value: Uint8Array]>
  readonly remove?: ReadonlyArray<string> | undefined
}

/**
 * What to read of an object: the entries after a name, which need not exist, or entries by their names. With `prefix`,
 * the entries end before the first name that begins otherwise.
 */
export type Query =
  | { readonly after: string; readonly max: number; readonly prefix?: string }
  | { readonly after: string; readonly max: number; readonly onlyNames: true }
  | { readonly names: ReadonlyArray<string> }

export interface QueryResult {
  readonly entries: ReadonlyArray<readonly [name: string, value: Uint8Array]>
  /** Whether there may be more entries after the last one. */
  readonly hasMore: boolean
}

/** How a read treats writes that are not complete: a flag of librados. */
export const locking = {
  /** Waits for incomplete writes, so the read shows only durable data. Behind many writers it can wait for seconds. */
  wait: 0,
  /** Shows incomplete writes, though a crash may still undo the last one. LIBRADOS_OPERATION_SKIPRWLOCKS. */
  skip: 16
} as const

export type Locking = (typeof locking)[keyof typeof locking]

/**
 * When opening reads `probedObject`, in milliseconds. librados may handle an osd's map later than its responses, so
 * the map needs a head start on the store's first call.
 */
const probeMillis = 50

/** How often a closing store checks whether Ceph still responds, in milliseconds. */
const silenceCheckMillis = 50

/** How long closing waits for the disconnect, in milliseconds. A notification can delay that by `notifyMillis`. */
const disconnectMillis = 2000

/**
 * After this many calls of a store in a row without a response, a new connection is made. The library can miss the
 * restart of an osd for minutes, if a monitor was restarted shortly before.
 */
const maxTimeouts = 2

/** A watcher that does not respond holds up a notification for this long, in milliseconds. */
const notifyMillis = 1000

/** The attribute of an object that has its guard. */
const guardName = "guard"

/** Tells librados to compare for equality. LIBRADOS_CMPXATTR_OP_EQ. */
const equals = 1

const latin1 = (name: string): Buffer => Buffer.from(name, "latin1")

export class Cluster {
  private readonly lib: Librados
  private readonly client: Client
  private readonly location: Location
  private readonly storeLabel: string
  /** The pool as the store has found it when it opened. */
  pool: OpenPool = { state: undefined, isLastKnown: false }
  /** The connection that other stores had made before this one was opened. */
  private readonly inherited: Connection | undefined
  /** Notifications don't count, because a dead watcher holds them up. */
  private readonly calls: CallsInFlight
  /** Calls in a row without a response. */
  private timeouts = 0
  private readonly scratch = Buffer.alloc(32)
  private endWatch: () => void = () => {}
  private closing: Promise<void> | undefined
  private isClosed = false
  private readonly whenClosed = Promise.withResolvers<void>()
  private stopListening: () => void = () => {}

  private constructor(lib: Librados, options: Options) {
    this.lib = lib
    this.client = Client.acquire(lib, options)
    this.location = { pool: options.pool, namespace: options.namespace }
    this.storeLabel = options.storeLabel
    this.inherited = this.client.connection
    this.calls = new CallsInFlight(1000 * options.responseTimeoutSeconds)
  }

  /** Connects, or rejects with a `StoreError`. Closes as soon as `signal` is aborted, also later. */
  static async connect(options: Options, signal?: AbortSignal): Promise<Cluster> {
    checkCredentials(options)
    const lib = await load()
    signal?.throwIfAborted()
    const cluster = new Cluster(lib, options)
    const close = () => void cluster.close()
    signal?.addEventListener("abort", close)
    cluster.stopListening = () => signal?.removeEventListener("abort", close)
    const { probedObject } = options
    const probe = setTimeout(() => {
      if (probedObject !== undefined)
        void cluster.read(probedObject, [{ after: "", max: 1, onlyNames: true }], locking.skip)
    }, probeMillis)
    try {
      cluster.pool = await cluster.unlessClosed(cluster.client.openPool(options.pool, options.storeLabel))
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    } finally {
      clearTimeout(probe)
    }
  }

  /** Resolves like `work`, but rejects as soon as the store closes. The call that `work` has in flight continues. */
  unlessClosed<A>(work: Promise<A>): Promise<A> {
    const closed = this.whenClosed.promise.then(() => Promise.reject(toStoreError(this.storeLabel, codes.closed)))
    return Promise.race([work, closed])
  }

  /** Rejects if the pool was replaced. A read can't tell that from a missing object. */
  async confirmPool(): Promise<void> {
    if (this.pool.isLastKnown) await this.client.confirmPool(this.location.pool, this.storeLabel)
  }

  /**
   * A connection keeps the capabilities that its user had when it was made. Replaces a connection that is older than
   * the store, and resolves to whether there are newer capabilities to try.
   */
  async renewCapabilities(): Promise<boolean> {
    const { client, inherited } = this
    return inherited !== undefined && (client.connection !== inherited || (await client.connect()) === 0)
  }

  /** Whether the pool is full or at its quota. librados then blocks all writes, and reports only a timeout. */
  async isFull(): Promise<boolean> {
    return !this.isClosed && this.client.isFull(this.location.pool)
  }

  /** Writes to an object, or does nothing. Resolves to a result code. */
  async write(object: string, operation: AtomicWrite): Promise<number> {
    const { lib } = this
    const op = lib.write()
    if (operation.create === true) lib.createObject(op, 0, null)
    for (const [name, value] of operation.expect) {
      lib.compare(op, name, equals, value, name.length, value.length, null)
    }
    const { guard, nextGuard } = operation
    if (guard !== undefined) lib.compareAttribute(op, guardName, equals, latin1(guard), guard.length)
    if (nextGuard !== undefined) lib.setAttribute(op, guardName, latin1(nextGuard), nextGuard.length)
    if (operation.put.length > 0) {
      const names = this.toCArrays(operation.put.map(([name]) => name))
      const values = this.toCArrays(operation.put.map(([, value]) => value))
      lib.put(op, names.pointers, values.pointers, names.lengths, values.lengths, operation.put.length)
    }
    if (operation.remove !== undefined && operation.remove.length > 0) {
      const names = this.toCArrays(operation.remove)
      lib.remove(op, names.pointers, names.lengths, operation.remove.length)
    }
    const code = await this.call(object, (io, completion) => lib.startWrite(op, io, completion, object, null, 0))
    lib.freeWrite(op)
    // This write needs no object, so the pool is what is missing.
    return operation.create === true && code === codes.notFound ? codes.poolDeleted : code
  }

  /** Deletes an object. */
  delete(object: string): Promise<number> {
    return this.call(object, (io, completion) => this.lib.deleteObject(io, object, completion))
  }

  /** Runs queries on one state of an object. Resolves to their results, or to a negative code. */
  async read(
    object: string,
    queries: ReadonlyArray<Query>,
    flags: Locking
  ): Promise<ReadonlyArray<QueryResult> | number> {
    const { lib } = this
    const op = lib.read()
    // For each query, the library writes a pointer to the results and a flag for `hasMore` into this memory. It does so
    // after the call has returned, so the memory comes from koffi, and is not a JavaScript Buffer.
    const out = lib.koffi.alloc("uint8_t", 16 * queries.length)
    queries.forEach((query, i) => this.addQuery(op, query, out + BigInt(16 * i)))
    try {
      const code = await this.call(object, (io, completion) => lib.startRead(op, io, completion, object, flags))
      const results = queries.map((_, i) => this.takeResult(out + BigInt(16 * i), code >= 0))
      return code < 0 ? code : results
    } finally {
      lib.freeRead(op)
      lib.koffi.free(out)
    }
  }

  private addQuery(op: bigint, query: Query, out: bigint): void {
    const { lib } = this
    if ("after" in query) {
      const after = latin1(`${query.after}\0`)
      if ("onlyNames" in query) lib.getNames(op, after, BigInt(query.max), out, out + 8n, null)
      else lib.getAfter(op, after, latin1(`${query.prefix ?? ""}\0`), BigInt(query.max), out, out + 8n, null)
    } else {
      const { lengths, pointers } = this.toCArrays(query.names)
      lib.getKeys(op, pointers, query.names.length, lengths, out, null)
    }
  }

  /** Copies what a query has found, and frees the library's copy. */
  private takeResult(out: bigint, isDone: boolean): QueryResult {
    const { lib, scratch } = this
    lib.copy(scratch, out, 9)
    const found = scratch.readBigUInt64LE(0)
    const hasMore = isDone && scratch[8] === 1
    const entries: Array<readonly [string, Uint8Array]> = []
    const at = lib.koffi.address(scratch)
    while (isDone) {
      lib.next(found, at, at + 8n, at + 16n, at + 24n)
      const key = scratch.readBigUInt64LE(0)
      if (key === 0n) break
      const from = scratch.readBigUInt64LE(8)
      const name = Buffer.allocUnsafe(Number(scratch.readBigUInt64LE(16)))
      const value = Buffer.allocUnsafe(Number(scratch.readBigUInt64LE(24)))
      lib.copy(name, key, name.length)
      if (value.length > 0) lib.copy(value, from, value.length)
      entries.push([name.toString("latin1"), value])
    }
    lib.freeFound(found)
    return { entries, hasMore }
  }

  /** Calls `onNotified` when a process has notified the watchers of an object, until `onWatchLost` is called once. */
  watch(object: string, onNotified: () => void, onWatchLost: () => void): Promise<number> {
    if (this.isClosed) return Promise.resolve(codes.closed)
    this.endWatch()
    const { end, started } = this.client.connection!.watch(this.location, { object, onNotified, onLost: onWatchLost })
    this.endWatch = end
    return started
  }

  /** Notifies the watchers of an object. Resolves when all have responded, to their number, or to a negative code. */
  async notify(object: string): Promise<number> {
    if (this.isClosed) return codes.closed
    const { lib } = this
    const out = lib.koffi.alloc("uint8_t", 16)
    const code = await this.client.connection!.call(this.location, (io, completion) =>
      lib.notify(io, object, completion, "", 0, BigInt(notifyMillis), out, out + 8n)
    )
    lib.copy(this.scratch, out, 16)
    lib.koffi.free(out)
    // Without the object, nobody can watch it.
    if (code === codes.notFound) return 0
    const reply = this.scratch.readBigUInt64LE(0)
    if (code < 0 || reply === 0n) return code
    // The reply begins with the number of responses.
    const length = this.scratch.readBigUInt64LE(8)
    if (length >= 4n) lib.copy(this.scratch, reply, 4)
    lib.freeBuffer(reply)
    return length >= 4n ? this.scratch.readUInt32LE(0) : 0
  }

  /** Waits for `work` as long as Ceph responds to the calls of this store. */
  async whileResponding(work: Promise<void>): Promise<void> {
    const silent = Promise.withResolvers<void>()
    const timer = setInterval(() => this.calls.isSilent && silent.resolve(), silenceCheckMillis)
    await Promise.race([work, silent.promise]).finally(() => clearInterval(timer))
  }

  /**
   * Starts no further call. If this is the last store of its client, disconnects after the calls in flight. In an
   * outage, that continues in the background.
   */
  close(): Promise<void> {
    return (this.closing ??= this.release())
  }

  private async release(): Promise<void> {
    this.isClosed = true
    this.whenClosed.resolve()
    this.stopListening()
    this.endWatch()
    this.calls.close()
    const released = this.client.release()
    // A worker thread may be terminated next. A later response of the library would then crash the process.
    if (!isMainThread) return released
    await this.whileResponding(within(disconnectMillis, released))
    await this.client.finishSteps()
  }

  private call(object: string, start: StartCall): Promise<number> {
    return this.calls.run(object, () => this.send(start))
  }

  /** Sends a call. Begins to reconnect if its result shows that the connection is lost. */
  private async send(start: StartCall): Promise<number> {
    const { client } = this
    // Waits for a reconnect only if the old connection is blocklisted. Otherwise one stuck pool would delay the calls
    // to all others.
    if (client.connection?.isBlocklisted === true) await client.connecting
    const connection = this.isClosed ? undefined : client.connection
    if (connection === undefined) return codes.closed
    // The pool may have been renamed, and another one may have its name. The osds send that news with their responses.
    if (this.pool.isLastKnown && !connection.hasPool(this.location.pool)) return codes.poolDeleted
    const code = await connection.call(this.location, start)
    if (connection === client.connection && !this.isClosed) {
      this.timeouts = code === codes.timedOut ? this.timeouts + 1 : 0
      if (code === codes.shutDown || this.timeouts >= maxTimeouts) {
        this.timeouts = 0
        void client.connect()
      }
    }
    return code
  }

  /**
   * Turns names or values into the two C arrays that librados expects: one of pointers and one of lengths. The library
   * copies the bytes before its call returns. The arrays and the bytes that they point to share one Buffer, because
   * only a Buffer that is an argument of the call is sure to stay in memory until then.
   */
  private toCArrays(parts: ReadonlyArray<string | Uint8Array>): {
    readonly pointers: Buffer
    readonly lengths: Buffer
  } {
    const { length } = parts
    const block = Buffer.allocUnsafeSlow(parts.reduce((size, part) => size + part.length, 16 * length))
    const address = this.lib.koffi.address(block)
    const words = new BigUint64Array(block.buffer, 0, 2 * length)
    let at = 16 * length
    for (const [i, part] of parts.entries()) {
      if (typeof part === "string") block.write(part, at, "latin1")
      else block.set(part, at)
      words[i] = address + BigInt(at)
      words[length + i] = BigInt(part.length)
      at += part.length
    }
    return { pointers: block, lengths: block.subarray(8 * length) }
  }
}
