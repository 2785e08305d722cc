/**
 * Reads and writes the head object of a store in Ceph. It contains the log of recent commits, an entry with the state
 * after the last commit, and a guard (a compare-and-swap token): the tag of the last row. A commit is one atomic write
 * that checks the guard, so all processes see one order of commits.
 *
 * A *row* has the commits of one write, and its *tag* is a random text that identifies it (`headCodec.ts`).
 * `Committer.ts` appends rows, and `LogReader.ts` reads them. `Shards.ts` reads through this class, too, for its retries.
 */
import type { AtomicWrite, Cluster, Locking, Query, QueryResult } from "./Cluster.ts"
import { decodeHead, decodeRow, encodeHead, encodeRow, randomTag, type Head, type LogRow } from "./headCodec.ts"
import { beforeRows, headName, rowName, seqOf, leaseName } from "./omapKeys.ts"
import { codes, toStoreError } from "./radosError.ts"
import { retry } from "./retry.ts"
import { WriterLease } from "./WriterLease.ts"

/** Rows that one call reads. An osd returns at most 1,024 entries. */
const rowsPerRead = 1024

/** The state of the head, and the rows after `from` that lead to it. */
export interface Rows {
  readonly from: number
  readonly rows: ReadonlyArray<LogRow>
  readonly head: Head
}

export class HeadObject {
  static readonly object = "head"
  private readonly cluster: Cluster
  private readonly storeLabel: string
  readonly retries: number
  readonly lease: WriterLease
  /** The row that this process is writing, and the reads that wait for it. */
  private hiddenRow: { readonly tag: string; readonly waiting: Array<() => void> } | undefined

  constructor(cluster: Cluster, storeLabel: string, retries: number) {
    this.cluster = cluster
    this.storeLabel = storeLabel
    this.retries = retries
    this.lease = new WriterLease(cluster, HeadObject.object, randomTag())
  }

  /**
   * Hides the row with this tag from this process until `revealRow` is called: a read that finds the row waits until
   * then. So the caller of a commit gets its response before anybody in this process can read what it wrote.
   */
  hideRow(tag: string): void {
    this.hiddenRow = { tag, waiting: [] }
  }

  revealRow(): void {
    const { hiddenRow } = this
    this.hiddenRow = undefined
    for (const resolve of hiddenRow?.waiting ?? []) resolve()
  }

  /** Reads the rows after `from`. Returns `undefined` if there is no store yet. */
  async readAfter(from: number, flags: Locking): Promise<Rows | undefined> {
    const found = await this.readRows(from, flags)
    const { hiddenRow } = this
    if (hiddenRow !== undefined && found?.rows.some(({ tag }) => tag === hiddenRow.tag) === true)
      await new Promise<void>((resolve) => hiddenRow.waiting.push(resolve))
    return found
  }

  private async readRows(from: number, flags: Locking): Promise<Rows | undefined> {
    const rows: Array<LogRow> = []
    let after = from === 0 ? beforeRows : rowName(from)
    for (;;) {
      const found = (await this.read(HeadObject.object, [{ after, max: rowsPerRead }], flags))?.[0]
      if (found === undefined) return undefined
      for (const [i, [name, value]] of found.entries.entries()) {
        if (name === headName) {
          const head = decodeHead(value)
          // The entry after the head, if there is one, names the process that has the writer lease.
          this.lease.notice(head, found.entries[i + 1]?.[1])
          return { from, rows, head }
        }
        const seq = seqOf(name)
        // Old rows were deleted between two pages of this read, so there is a gap after the rows so far. Drop them.
        if (rows.at(-1)?.seq !== seq - 1) rows.length = 0
        rows.push(decodeRow(seq, value))
        after = name
      }
      if (!found.hasMore) return undefined
    }
  }

  /** Reads the head object or a shard, with retries. Returns `undefined` if the object is missing. */
  async read(
    object: string,
    queries: ReadonlyArray<Query>,
    flags: Locking
  ): Promise<ReadonlyArray<QueryResult> | undefined> {
    const found = await retry(this.retries, () => this.cluster.read(object, queries, flags))
    if (typeof found !== "number") return found
    if (found === codes.notFound) return undefined
    throw toStoreError(this.storeLabel, found)
  }

  /**
   * Appends a row, if the head is still `before` and no other process has the writer lease (`WriterLease.ts`). `before`
   * is `undefined` for a new store. If this process has the lease, the write ends it. With `endsAnyLease`, the write
   * also ignores and ends the lease of another process, which may have died. Returns a result code (see `outcomeOf`).
   */
  async append(
    before: Head | undefined,
    head: Head,
    body: Uint8Array,
    remove: ReadonlyArray<number> = [],
    endsAnyLease = false
  ): Promise<number> {
    const { seq, tag, version } = head
    const { lease } = this
    const isOurLease = lease.isOurs
    const code = await this.cluster.write(HeadObject.object, {
      create: before === undefined,
      ...preconditionsOf(before, isOurLease ? lease.name : undefined, endsAnyLease),
      nextGuard: tag,
      put: [
        [rowName(seq), encodeRow({ previous: before?.tag ?? "", tag, version, body })],
        [headName, encodeHead(head)]
      ],
      remove: isOurLease || endsAnyLease ? [...remove.map(rowName), leaseName] : remove.map(rowName)
    })
    if (isOurLease) lease.markEnded()
    // If the object was deleted, its guard is gone, too. That is reported like a guard that does not match.
    return before !== undefined && code === codes.notFound ? codes.canceled : code
  }
}

/**
 * Returns the checks with which a write makes sure that the head is still `before`. Normally it is enough to compare
 * the guard, which is the tag of the last row. But while a process has the writer lease, the guard is the name of that
 * process, and says nothing about the last row. The write then compares the entry with the head itself.
 */
const preconditionsOf = (
  before: Head | undefined,
  lease: string | undefined,
  endsAnyLease: boolean
): Pick<AtomicWrite, "expect" | "guard"> => {
  if (before === undefined) return { expect: [[headName, new Uint8Array()]] }
  if (endsAnyLease) return { expect: [[headName, encodeHead(before)]] }
  if (lease === undefined) return { expect: [], guard: before.tag }
  return { expect: [[headName, encodeHead(before)]], guard: lease }
}
