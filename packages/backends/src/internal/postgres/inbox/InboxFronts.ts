/**
 * Lets the reads of an inbox skip the rows that were relayed, and so deleted. PostgreSQL's index keeps deleted rows
 * while any old snapshot is open, and each read would walk over them.
 *
 * `Fronts.ts` does this for other ranges, but relies on the log. A row of the inbox appears without a commit of the
 * store, and may appear late: its transaction draws a *position* for its key from a sequence, and commits any time
 * later. But no row appears below the *low watermark*, the lowest position that an open transaction may have drawn
 * (`inboxSql.ts`).
 *
 * So if a read finds no rows in a range below a known watermark, that range stays empty. Later reads skip this *gap*.
 * It begins at the first position of the epoch, because imports and restores write rows with earlier positions.
 */
import * as Effect from "effect/Effect"
import type { Entry, Range, ReadReply, ReadRequest } from "@weft/domain/core/commits/Commit"
import { epochOf, type Version } from "@weft/domain/core/commits/Version"
import * as InboxCells from "@weft/domain/core/InboxCells"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import type { StoreError } from "@weft/domain/StoreError"
import type { Server } from "../connections/Server.ts"

/**
 * Asking for the watermark costs a call. So it is renewed only when reads have found `rows` rows, or when the store has
 * made `commits` commits and `millis` milliseconds have passed.
 */
const renewal = { rows: 64, commits: 64, millis: 1000 }

/**
 * A crash or an operator may set the sequence back without a new epoch. So a gap expires after this many milliseconds.
 */
const gapTtlMillis = 60_000

/** The result of `inbox_watermark`. The strings are prefixes of positions. */
interface Watermark {
  readonly epoch_version: Version
  readonly epoch_position: string
  readonly low_position: string
}

interface Gap {
  readonly start: Key
  readonly end: Key
}

const waitingPart = encodePart("waiting")

/** Whether a range has all waiting rows of a queue. */
const isInbox = ({ end, start }: Range): boolean =>
  start.startsWith(InboxCells.all.start) && start.endsWith(waitingPart) && end === prefixEnd(start)

export class InboxFronts {
  /** Asks the server for the watermark. */
  private readonly fetchWatermark: Effect.Effect<void>
  /** The gap of each inbox, by the start of its range. */
  private readonly gaps = new Map<Key, Gap>()
  private clearedMillis = performance.now()
  private epoch = -1
  private watermark: Watermark | undefined
  /** The last renewal, and the rows that were read since. */
  private lastRenewal: { readonly version: Version; readonly millis: number; rows: number } | undefined
  private version: Version = -1

  /** `schema` is quoted. */
  constructor(server: Server, schema: string, namespace: string) {
    // This call always runs concurrently with a read. Its errors are ignored, because that read reports any error that
    // lasts.
    this.fetchWatermark = Effect.suspend(() =>
      server.query<Watermark>(`select * from ${schema}.inbox_watermark($1)`, [namespace])
    ).pipe(
      Effect.map(({ rows }) => void (this.watermark = rows[0])),
      Effect.ignore
    )
  }

  /** Returns the subranges of a range that may have keys, in the order in which it is read. */
  readonly subrangesOf = (range: Range): ReadonlyArray<Range> => {
    const gap = isInbox(range) ? this.gaps.get(range.start) : undefined
    if (gap === undefined) return [range]
    const subranges = [
      { ...range, end: gap.start },
      { ...range, start: gap.end }
    ]
    return range.reverse === true ? subranges.toReversed() : subranges
  }

  /** Reads by `send`, without the gaps. */
  read<Reply extends ReadReply>(
    request: ReadRequest,
    send: (request: ReadRequest) => Effect.Effect<Reply, StoreError>
  ): Effect.Effect<Reply, StoreError> {
    if (!request.ranges.some(isInbox)) return send(request)
    const [watermark, epoch] = [this.watermark, this.epoch]
    if (performance.now() - this.clearedMillis > gapTtlMillis) this.clear()
    const subranges = request.ranges.map(this.subrangesOf)
    const read = Effect.flatMap(send({ ...request, ranges: subranges.flat() }), (reply) => {
      if (epochOf(reply.version) !== this.epoch) this.clear()
      this.epoch = epochOf(reply.version)
      this.version = reply.version
      // The read has skipped gaps, but the store is in a new epoch, in which relayed rows may be back. So it is
      // repeated, now without gaps.
      if (this.epoch !== epoch && reply.ranges.length > subranges.length) return this.read(request, send)
      let next = 0
      const ranges = request.ranges.map((range, i) => {
        const found = subranges[i]!.flatMap(() => reply.ranges[next++]!).slice(0, range.limit)
        if (isInbox(range)) this.updateGap(range, found, watermark)
        return found
      })
      return Effect.succeed({ ...reply, ranges })
    })
    if (!this.isRenewalDue()) return read
    this.lastRenewal = undefined
    return Effect.zipWith(read, this.fetchWatermark, (reply) => reply, { concurrent: true })
  }

  private clear(): void {
    this.gaps.clear()
    this.clearedMillis = performance.now()
  }

  private isRenewalDue(): boolean {
    if (this.lastRenewal === undefined) return false
    const { millis, rows, version } = this.lastRenewal
    return (
      rows >= renewal.rows ||
      (this.version - version >= renewal.commits && performance.now() - millis >= renewal.millis)
    )
  }

  /** Sets the gap of an inbox from the rows that a read has found. `watermark` was known before the read was sent. */
  private updateGap(
    { limit, reverse, start }: Range,
    found: ReadonlyArray<Entry>,
    watermark: Watermark | undefined
  ): void {
    this.lastRenewal ??= { version: this.version, millis: performance.now(), rows: 0 }
    this.lastRenewal.rows += found.length
    if (watermark === undefined || epochOf(watermark.epoch_version) !== this.epoch || reverse === true || limit === 0)
      return
    const [low, first] = [start + encodePart(watermark.low_position), found[0]?.key]
    const gap = {
      start: start + encodePart(watermark.epoch_position),
      end: first !== undefined && first < low ? first : low
    }
    if (gap.start < gap.end) this.gaps.set(start, gap)
  }
}
