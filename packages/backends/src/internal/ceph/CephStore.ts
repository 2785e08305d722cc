/**
 * A store on a Ceph cluster, as one process has it open. Creates, connects and closes the components that read, commit
 * and flush.
 *
 * A commit is appended to a log in one object, the *head* (`Head.ts`). A *flush* later copies its cells to the
 * *shards*, each an object with one range of keys. `CephBackend.ts` turns this class into a `Backend`.
 */
import type * as Duration from "effect/Duration"
import * as Version from "@weft/domain/core/commits/Version"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { isDenial } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { wholeMillis } from "@weft/domain/internal/durations"
import { Backlog } from "./Backlog.ts"
import { Cluster } from "./Cluster.ts"
import { Committer } from "./Committer.ts"
import { Flusher } from "./Flusher.ts"
import { leaseMillis } from "./FlushLease.ts"
import { LogReader } from "./LogReader.ts"
import { HeadObject } from "./Head.ts"
import { LocalState } from "./LocalState.ts"
import { codes, toStoreError } from "./radosError.ts"
import { Shards } from "./Shards.ts"
import type { WriterLease } from "./WriterLease.ts"

/** The options of a store, without its limits. */
export interface Settings {
  /** Addresses of the monitors, separated by commas: `10.0.0.1,10.0.0.2:3300`. */
  readonly monitors: string
  /** A replicated pool. It must exist. */
  readonly pool: string
  /** Stores with different names in the same pool are independent. "default" by default. */
  readonly name?: string | undefined
  /** The Ceph user, without "client.". "admin" by default. */
  readonly client?: string | undefined
  /** The key of the user. Without it, librados looks for a keyring in `/etc/ceph`. */
  readonly key?: string | undefined
  /**
   * Longest wait for one response of the cluster, in whole seconds. If it is too short, calls to a busy cluster use up
   * their `retries`. If it is too long, callers learn of an outage late. Default: 3 seconds.
   */
  readonly responseTimeout?: Duration.Input | undefined
  /** How many times a call without a response is retried before it fails. 10 by default. */
  readonly retries?: number | undefined
  /** Memory for cells (keys with their values) that were read, in bytes. 64 MiB by default. */
  readonly cacheBytes?: number | undefined
  /**
   * Size of one write, in bytes. 64 MiB by default. It must be below `osd_max_write_size`. Larger batches are divided,
   * and a larger request is refused.
   */
  readonly maxWriteBytes?: number | undefined
  /**
   * After this many writes, changed cells are copied from the log of recent commits to their shards. A shard is an
   * object with the cells of one key range. 1,000 by default.
   */
  readonly flushRows?: number | undefined
  /** Number of cells at which a shard is split. 100,000 by default. Ceph warns at 200,000. */
  readonly shardCells?: number | undefined
}

interface Options extends Settings {
  readonly limits: Limits
}

/** Throws `RangeError` unless `responseTimeout` is a whole number of seconds, which librados needs. */
export const responseTimeoutSecondsOf = ({ responseTimeout = "3 seconds" }: Settings): number => {
  const seconds = wholeMillis("responseTimeout", responseTimeout, 1000) / 1000
  if (Number.isInteger(seconds)) return seconds
  throw new RangeError(`responseTimeout cannot be ${seconds} seconds: Ceph needs whole seconds`)
}

/** Size of the log at which its oldest rows are deleted, in bytes. Each process keeps them in memory. */
const maxLogBytes = 32 * 1024 * 1024

/** After a commit of another process was read, the cells in memory count as outdated for this long, in milliseconds. */
const staleAfterForeignMillis = 250

export class CephStore {
  readonly cluster: Cluster
  readonly localState: LocalState
  readonly backlog: Backlog
  readonly logReader: LogReader
  readonly shards: Shards
  readonly committer: Committer
  private readonly flusher: Flusher
  private readonly closed: StoreError
  private readonly lease: WriterLease
  private isClosed = false
  /** `LocalState.foreignRows` at the last call of `cached`, and when that count was last seen to change. */
  private foreignRows = 0
  private foreignCommitSeenAt = -Infinity

  private constructor(cluster: Cluster, options: Options, storeLabel: string) {
    const {
      cacheBytes = 64 * 1024 * 1024,
      flushRows = 1000,
      limits,
      maxWriteBytes = 64 * 1024 * 1024,
      retries = 10,
      shardCells = 100_000
    } = options
    const head = new HeadObject(cluster, storeLabel, retries)
    this.lease = head.lease
    this.cluster = cluster
    this.localState = new LocalState({ limits, cacheBytes, recentBytes: 2 * maxLogBytes })
    this.backlog = new Backlog(this.localState.unflushed, shardCells)
    this.logReader = new LogReader(cluster, head, this.localState, storeLabel)
    this.shards = new Shards(head, this.localState, this.logReader, storeLabel)
    const maxStallMillis = leaseMillis + (retries + 1) * responseTimeoutSecondsOf(options) * 1000
    this.committer = new Committer(
      { head, ...this },
      { storeLabel, retries, maxLogBytes, maxStallMillis, maxWriteBytes }
    )
    this.flusher = new Flusher(this, { flushRows, shardCells })
    this.committer.onCommit = () => {
      this.logReader.announce()
      this.flusher.flushIfDue()
    }
    this.committer.onStall = () => this.flusher.flushIfDue()
    this.closed = toStoreError(storeLabel, codes.closed)
  }

  /** Connects and reads the log. Rejects with a `StoreError`. Once `signal` is aborted, the store makes no further call. */
  static async open(options: Options, mayCreate = true, signal?: AbortSignal): Promise<CephStore> {
    const { client = "admin", key, monitors, name = "default", pool } = options
    const storeLabel = `the store "${name}" in the Ceph pool "${pool}"`
    const location = { pool, namespace: `weft/${name}`, probedObject: HeadObject.object }
    const responseTimeoutSeconds = responseTimeoutSecondsOf(options)
    const cluster = await Cluster.connect(
      { ...location, storeLabel, client, key, monitors, responseTimeoutSeconds },
      signal
    )
    const store = new CephStore(cluster, options, storeLabel)
    try {
      const open = () => cluster.unlessClosed(store.logReader.open(mayCreate))
      await open().catch(async (error: unknown) => {
        if (!isDenial(error) || !(await cluster.renewCapabilities())) throw error
        await open()
      })
      return store
    } catch (error) {
      await store.close()
      throw error
    }
  }

  /** The version of the cells in memory, or -1 if other processes have probably changed them. */
  get cached(): Version.Version {
    const { foreignRows, version } = this.localState
    const now = performance.now()
    if (foreignRows !== this.foreignRows) {
      this.foreignRows = foreignRows
      this.foreignCommitSeenAt = now
    }
    return this.isClosed || now - this.foreignCommitSeenAt < staleAfterForeignMillis ? -1 : version
  }

  /**
   * Whether this process has the writer lease, as far as it knows. Other processes normally wait with their commits
   * meanwhile. But this is only a hint, because one of them may take the lease over.
   */
  get hasLease(): boolean {
    return this.lease.isOurs
  }

  assertOpen(): void {
    if (this.isClosed) throw this.closed
  }

  /** Begins the epoch after that of `above`, unless the store has reached it. */
  async raiseEpoch(above: Version.Version): Promise<void> {
    const { logReader, localState } = this
    this.assertOpen()
    await logReader.catchUpSafely()
    while (Version.epochOf(localState.version) <= Version.epochOf(above)) {
      this.assertOpen()
      await logReader.raiseEpoch(above)
      await logReader.catchUpSafely()
    }
  }

  /** Finishes the flush and the write in progress, unless Ceph stops responding. The log has all that a flush omits. */
  async close(): Promise<void> {
    this.isClosed = true
    await this.cluster.whileResponding(this.flusher.close().then(() => this.committer.close(this.closed)))
    this.logReader.close()
    await this.cluster.close()
  }
}
