/**
 * Writes commits to Ceph in batches, one write after the other. Batches that arrive during a write share the next one.
 *
 * Requests are first validated against this process's copy of the store (`LocalState.ts`). The write is a
 * compare-and-swap: it takes effect only if that copy was current. If another process was faster, or no response came,
 * the new commits are read and the requests are checked again. A request that has committed without a response is
 * recognized by its id.
 *
 * Commits wait (backpressure) if they arrive faster than `Flusher.ts` copies them from the log to the shards.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Apply from "@weft/domain/core/commits/Apply"
import type { CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import { joinableCount, joinBatches, splitReplies } from "@weft/domain/core/commits/joinBatches"
import { sealRequest } from "@weft/domain/core/machine/Machine"
import { commitUnknown, unavailable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { LogWriter } from "../shared/logCodec.ts"
import { type Backlog, maxRowCells } from "./Backlog.ts"
import type { Cluster } from "./Cluster.ts"
import type { LogReader } from "./LogReader.ts"
import type { HeadObject } from "./Head.ts"
import { randomTag, type Head } from "./headCodec.ts"
import { codes, notFlushed, toStoreError, outcomeOf } from "./radosError.ts"
import { RangeMissing, type LocalState } from "./LocalState.ts"
import type { Shards } from "./Shards.ts"

export interface Options {
  /** How error messages name the store. */
  readonly storeLabel: string
  /** How often a write without a response is retried. */
  readonly retries: number
  readonly maxWriteBytes: number
  /** Size of the log at which its oldest rows are deleted, in bytes. */
  readonly maxLogBytes: number
  /** How long a commit waits for a flush while the shards don't change, in milliseconds. */
  readonly maxStallMillis: number
}

/** After this many conflicts with other processes, a commit takes the writer lease, and the others wait. */
const conflictsBeforeLease = 2

/** Longest backoff while a commit waits for a flush, in milliseconds. Random, so that no process is always first. */
const stallBackoffMillis = 50

/**
 * A *layout*: the list of shards after a flush or a split, and the log row up to which they are complete. It takes
 * effect when the next commit writes it to the head object.
 *
 * `shardState` is the value of `LocalState.shardState` at the time when the layout was computed. If that value has
 * changed by the next commit, the shards have changed meanwhile. The layout is then outdated, and is dropped.
 */
export interface Layout extends Pick<Head, "flushedTo" | "shards"> {
  readonly shardState: object
}

export type Respond = (replies: ReadonlyArray<Reply> | StoreError) => void

interface QueuedBatch {
  readonly requests: ReadonlyArray<CommitRequest>
  readonly respond: Respond
}

/** The replies to requests, and a function that lets reads of this process see what they wrote. */
interface Committed {
  readonly replies: ReadonlyArray<Reply>
  readonly makeVisible: () => void
}

interface Dependencies {
  readonly backlog: Backlog
  readonly cluster: Cluster
  readonly head: HeadObject
  readonly localState: LocalState
  readonly logReader: LogReader
  readonly shards: Shards
}

export class Committer {
  private readonly dependencies: Dependencies
  private readonly options: Options
  private readonly writer = new LogWriter()
  private queue: Array<QueuedBatch> = []
  /**
   * The callers that wait for `commitLayout`. They don't wait in `queue`: a batch ahead of them could be waiting for
   * the very flush that they want to record.
   */
  private readonly layoutWaiters: Array<() => void> = []
  private isRunning = false
  private ended: StoreError | undefined
  /** The change of the shards that the next commit records. */
  nextLayout: Layout | undefined
  /** Called after each commit. */
  onCommit: () => void = () => {}
  /** Called again and again while a commit waits for a flush. */
  onStall: () => void = () => {}

  constructor(dependencies: Dependencies, options: Options) {
    this.dependencies = dependencies
    this.options = options
  }

  submit(requests: ReadonlyArray<CommitRequest>, respond: Respond): void {
    if (this.ended !== undefined) return respond(this.ended)
    this.queue.push({ requests, respond })
    void this.run()
  }

  /** Commits `nextLayout`, unless it is outdated. */
  commitLayout(): Promise<void> {
    return new Promise((resolve) => {
      this.layoutWaiters.push(resolve)
      void this.run()
    })
  }

  /** `nextLayout`, unless it is outdated. */
  get validLayout(): Layout | undefined {
    return this.nextLayout?.shardState === this.dependencies.localState.shardState ? this.nextLayout : undefined
  }

  /** Waits for the write in flight, and refuses all others. */
  async close(why: StoreError): Promise<void> {
    this.ended = why
    while (this.isRunning) await sleep(1)
  }

  private async run(): Promise<void> {
    if (this.isRunning) return
    this.isRunning = true
    // Commits of the same iteration of the event loop share a write.
    await undefined
    while (this.queue.length > 0 || this.layoutWaiters.length > 0) {
      if (this.layoutWaiters.length > 0) await this.writeLayout()
      if (this.queue.length === 0) continue
      const batches = this.queue.splice(0, joinableCount(this.queue, this.dependencies.localState.limits.batchRequests))
      try {
        const { makeVisible, replies } = await this.commitInParts(joinBatches(batches), 0)
        // No `await` comes between these two lines, so nobody reads a commit before its caller has the response.
        makeVisible()
        splitReplies(batches, replies).forEach((own, i) => batches[i]!.respond(own))
      } catch (error) {
        for (const { respond, requests } of batches) respond(toCommitError(error, requests))
      }
      this.dependencies.head.revealRow()
    }
    this.isRunning = false
  }

  private async writeLayout(): Promise<void> {
    const waiters = this.layoutWaiters.splice(0)
    // The waiters see in the local state whether the layout was committed.
    await this.commit([])
      .then(({ makeVisible }) => makeVisible())
      .catch(() => {})
    this.dependencies.head.revealRow()
    for (const resolve of waiters) resolve()
  }

  /** Waits until flushes have made room in the log for a row of this size. Throws if they make no progress. */
  private async waitForFlush(rowBytes: number): Promise<void> {
    const { backlog, cluster, head, localState, logReader } = this.dependencies
    const { maxStallMillis, storeLabel } = this.options
    head.lease.endSoon()
    let { shardState } = localState
    let changedAt = performance.now()
    while (!backlog.admits(rowBytes) && this.ended === undefined) {
      if (performance.now() - changedAt > maxStallMillis)
        throw (await cluster.isFull()) ? toStoreError(storeLabel, codes.full) : notFlushed(storeLabel, maxStallMillis)
      this.onStall()
      if (this.layoutWaiters.length > 0) await this.writeLayout()
      await sleep(stallBackoffMillis * Math.random())
      await logReader.catchUp()
      if (localState.shardState !== shardState) changedAt = performance.now()
      shardState = localState.shardState
    }
  }

  /**
   * Commits requests in as many writes as their size needs. If they don't fit into one write, it commits the first
   * half, and then all of them again. `decidedCount` is the number of requests that an earlier write has decided. The
   * store recognizes these by their ids, and does not apply them again. The caller keeps their earlier replies, and
   * ignores the new ones.
   */
  private async commitInParts(requests: ReadonlyArray<CommitRequest>, decidedCount: number): Promise<Committed> {
    const last = requests.length - 1
    try {
      return await this.commit(requests, decidedCount < last ? maxRowCells : Infinity)
    } catch (error) {
      if (!(error instanceof TooLarge)) throw error
      if (decidedCount === last) {
        // This request alone is too large. A seal replaces it: a request that only records its id as rejected. So a
        // copy that is sent again has no effect, and later requests of its batch see that it had none.
        const sealed = sealRequest(requests[last]!.id!, requests[last]!.base)
        const { makeVisible, replies } = await this.commit([...requests.slice(0, last), sealed])
        return {
          replies: [...replies.slice(0, last), tooLargeReply(error.bytes, this.options.maxWriteBytes)],
          makeVisible
        }
      }
      const middle = Math.ceil((decidedCount + requests.length) / 2)
      const first = await this.commitInParts(requests.slice(0, middle), decidedCount)
      // The next part is validated against the state after the first part, so the first must be visible now. Reads that
      // have seen its row wait until `revealRow` (`Head.ts`), and would hold up that validation.
      first.makeVisible()
      this.dependencies.head.revealRow()
      const all = await this.commitInParts(requests, middle).catch((cause: unknown) => {
        // The first part may have taken effect, so this must not look as if nothing was written.
        throw new OutcomeUnknown(cause)
      })
      return { replies: [...first.replies, ...all.replies.slice(middle)], makeVisible: all.makeVisible }
    }
  }

  /**
   * Validates the requests and writes them as one log row, until a write succeeds. Throws `TooLarge` if the row has too
   * many bytes, or more cells than `maxCells`. Without requests, it writes only `validLayout`.
   */
  private async commit(requests: ReadonlyArray<CommitRequest>, maxCells = Infinity): Promise<Committed> {
    const { backlog, logReader, localState } = this.dependencies
    const { maxWriteBytes, retries, storeLabel } = this.options
    const catchUp = () => logReader.catchUp()
    // `isCurrent`: the log was read during this call. `unacknowledged` counts the writes without a response, and
    // `conflicts` those that another process has overtaken.
    let isCurrent = false
    let unacknowledged = 0
    let conflicts = 0
    try {
      for (;;) {
        if (this.ended !== undefined) throw this.ended
        const validated = await localState.whileReading(() => this.validate(requests))
        const { delta, head, loadCount, replies } = validated
        const isEmpty = delta.commits.length === 0 && !requests.some(({ seal }) => seal === true)
        if (isEmpty && (requests.length > 0 || this.validLayout === undefined)) {
          // There is nothing to write. Normally the write proves that the local state was current, because it fails
          // otherwise. Without a write, the log must be read to be sure of these replies.
          if (!isCurrent) {
            await logReader.catchUpSafely()
            isCurrent = true
            continue
          }
          const isSafe =
            replies.every(({ _tag }) => _tag !== "Committed") || (await logReader.isSafe(head.seq, loadCount))
          if (!isSafe) continue
          localState.recordOutcomes(delta.outcomes)
          this.dependencies.head.lease.endSoon()
          return { replies: failIfOutcomeEvicted(replies, unacknowledged > 0, storeLabel), makeVisible: () => {} }
        }
        const body = this.writer.encode([delta])
        if (body.length > maxWriteBytes || delta.cells.size > maxCells) throw new TooLarge(body.length)
        if (delta.commits.length > 0 && !backlog.admits(body.length)) {
          await this.waitForFlush(body.length)
          continue
        }
        const { code, makeVisible } = await this.write(validated, body)
        const outcome = outcomeOf(code)
        if (outcome === "done")
          return { replies: failIfOutcomeEvicted(replies, unacknowledged > 0, storeLabel), makeVisible }
        if (outcome === "unknown") unacknowledged++
        if (outcome === "refused" || unacknowledged > retries) {
          await this.rejectIfFull(code)
          throw toStoreError(storeLabel, code)
        }
        await catchUp()
        // The monitors may be silent, too. So they are asked only twice, and first when a read has had a response.
        if (unacknowledged === 1) await this.rejectIfFull(code)
        isCurrent = true
        if (outcome === "lost" && ++conflicts >= conflictsBeforeLease) await this.dependencies.head.lease.take(catchUp)
      }
    } catch (error) {
      throw unacknowledged > 0 ? new OutcomeUnknown(error) : error
    }
  }

  /** Rejects if a write has failed because the pool is full. That shows only as a missing response. */
  private async rejectIfFull(code: number): Promise<void> {
    if (code === codes.timedOut && (await this.dependencies.cluster.isFull()))
      throw toStoreError(this.options.storeLabel, codes.full)
  }

  /** Checks requests against the local state, and finds what they change. Loads what is not in memory. */
  private async validate(requests: ReadonlyArray<CommitRequest>) {
    const { localState, shards } = this.dependencies
    let { keys } = Apply.needs(requests)
    for (;;) {
      if (!keys.every((key) => localState.has(key))) {
        await shards.load(keys, [])
        continue
      }
      try {
        const { head, loadCount } = localState
        const applied = Apply.apply(localState, requests)
        // A take moves a cell to a new key, and may overwrite a cell there. That key is known only after `apply`, so
        // its cell may have to be loaded, and the requests applied again.
        const targets = applied.replies.flatMap((reply) => (reply._tag === "Committed" && reply.taken?.flat()) || [])
        const missing = targets.map(({ key }) => key).filter((key) => !localState.has(key))
        if (missing.length === 0) return { ...applied, head, loadCount }
        keys = [...keys, ...missing]
      } catch (error) {
        if (!(error instanceof RangeMissing)) throw error
        await shards.load([], [error.range])
      }
    }
  }

  /**
   * Appends one row to the log, if the head is still the one against which the requests were validated. The same write
   * deletes old rows, and records `validLayout`.
   */
  private async write({ delta, head, loadCount }: Awaited<ReturnType<Committer["validate"]>>, body: Uint8Array) {
    const { logReader, localState } = this.dependencies
    const { flushedTo, shards } = this.validLayout ?? head
    const { index, limits } = localState
    const keep =
      index.firstToKeep(limits.recentCommits, this.options.maxLogBytes) ??
      index.firstByAge(delta.commits.at(-1)?.atMillis, limits.recentMillis)
    // Only flushed rows may be deleted, so the oldest row that stays is never later than `flushedTo`.
    const first = keep === undefined ? head.first : Math.max(head.first, Math.min(keep, flushedTo))
    const next: Head = {
      ...head,
      seq: head.seq + 1,
      version: delta.version,
      flushedTo,
      first,
      shards,
      tag: randomTag()
    }
    const remove = Array.from({ length: first - head.first }, (_, i) => head.first + i)
    this.dependencies.head.hideRow(next.tag)
    const code = await this.dependencies.head.append(head, next, body, remove)
    if (code < 0) this.dependencies.head.revealRow()
    const makeVisible = (): void => {
      // If the whole log was loaded again meanwhile, or further rows were read, the local state has this row already.
      if (localState.loadCount === loadCount && localState.seq === head.seq) {
        localState.applyOwnCommit(delta, next, body.length)
        logReader.wake()
      }
      this.onCommit()
    }
    return { code, makeVisible }
  }
}

/** The requests don't fit in one write. Nothing was written. */
class TooLarge extends Error {
  readonly bytes: number
  constructor(bytes: number) {
    super("a write would be too large")
    this.bytes = bytes
  }
}

const tooLargeReply = (bytes: number, max: number): Reply => ({
  _tag: "Refused",
  reason: "LimitExceeded",
  message: `The request and the cells that it replaces or deletes have ${bytes} bytes, and Ceph accepts at most ${max} in one write (maxWriteBytes). Nothing was written. Change fewer cells at once`,
  exceeded: { limit: "maxWriteBytes", max, actual: bytes }
})

/** A commit whose outcome is not known. */
class OutcomeUnknown extends Error {
  constructor(cause: unknown) {
    super("the outcome of a commit is unknown", { cause })
  }
}

/** Fails if a retry gets `TooOld`: the first write may have committed, and its outcome may have been evicted. */
const failIfOutcomeEvicted = (
  replies: ReadonlyArray<Reply>,
  isRetry: boolean,
  storeLabel: string
): ReadonlyArray<Reply> => {
  if (!isRetry || !replies.some(({ _tag }) => _tag === "TooOld")) return replies
  const message = `${storeLabel} no longer knows a commit whose first response was lost.`
  throw unavailable(message)
}

const toCommitError = (error: unknown, requests: ReadonlyArray<CommitRequest>): StoreError => {
  if (StoreError.is(error)) return error
  const id = requests.find((request) => request.id !== undefined)?.id
  const cause = error instanceof OutcomeUnknown ? error.cause : error
  // Logs show only the message, so it repeats the cause. The cause's "Nothing was written" is removed, because it is
  // true only of the last call.
  const why = StoreError.is(cause) ? `${cause.reason.message.replace(/ Nothing was [^.]*\./, "")} ` : ""
  const message = `${why}The commit was sent to Ceph, and its outcome is unknown. It took effect once, or not at all.`
  if (id === undefined) return unavailable(message, { cause })
  const { sequence, client } = id
  const advice = "Send it again under the same id, or ask Store.outcome."
  return commitUnknown(`${message} ${advice}`, { client, sequence, cause })
}
