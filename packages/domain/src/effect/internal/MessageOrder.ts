/**
 * Keeps the messages of an Effect cluster in the order in which they were saved, and finds those that are due.
 *
 * Messages sort by their *rank*, which never changes. It ends with the stamp of the commit that has saved the message.
 * So senders don't conflict, their clocks don't matter, and a move or a restore keeps the order. An import brings the
 * stamps of another store, which may be higher than new ones. So a rank begins with the time at which its store saved
 * its first message. One map has three sections:
 *
 * | key | contains |
 * | --- | --- |
 * | `"request"`, request, rank, message | each message, so that its request can find the rank again |
 * | `"scheduled"`, time, rank, message | the messages of open requests that are not due yet |
 * | `"ready"`, shard, rank, message | the other messages of open requests |
 *
 * A reader that finds due messages in `scheduled` first moves them all to `ready`, whichever shard they belong to.
 */
import * as Effect from "effect/Effect"
import * as Order from "effect/Order"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Requests from "../../core/effect/requests.ts"
import { type Key, type KeySpan, keysWithin, type Part, prefixEnd, successor } from "../../core/keys/Key.ts"
import { encodePart, encodeTuplePrefix, placeholderStamp, stampLength } from "../../core/keys/KeyCodec.ts"
import { fromCounter } from "../../core/values/Value.ts"
import type { Collection } from "../../data/collections/base/Collection.ts"
import * as Description from "../../data/collections/base/Description.ts"
import * as DMap from "../../data/collections/map/DMap.ts"
import { StampSchema } from "../../data/schema/keys/Key.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import type { Store } from "../../stm/store/Store.ts"

type StoreEffect<A> = Effect.Effect<A, StoreError, Store>

const Header = Schema.Struct({
  id: Schema.String,
  requestId: Schema.String,
  shard: Schema.String,
  entityType: Schema.String,
  entityId: Schema.String,
  deliverAtMillis: Schema.NullOr(Schema.Number)
})

/** What a reader must know of a message to choose it. It never changes. */
export type Header = typeof Header.Type

/** A cell of any section. `rank` is encoded. */
interface Entry extends Item {
  readonly header: Header
  readonly rank: Key
}

/** The maximum number of ready messages per read of one range. */
const messagesPerPage = 64

/** The maximum number of messages that one commit moves from `scheduled` to `ready`. */
const maxPromoted = 256

/** Bytes of an encoded rank. */
const rankLength = encodePart(0).length + stampLength

const byRank = Order.mapInput(Order.String, ({ rank }: Entry) => rank)

/** The end of a key, after its rank. */
const suffixOf = ({ id }: Header): Key => encodePart([id]).slice(encodeTuplePrefix([]).length)

export class MessageOrder {
  private readonly base: Collection<Header>

  constructor(name: string) {
    const group = Schema.Union([Schema.String, Schema.Number])
    const key = Schema.Tuple([Schema.String, group, Schema.Number, StampSchema, Schema.String])
    this.base = Description.of(DMap.make(name, { key, value: Header, partitionBy: "local" }))!.base
  }

  private prefix(section: "request" | "scheduled" | "ready", ...rest: ReadonlyArray<Part>): Key {
    return this.base.items + encodeTuplePrefix([section, ...rest])
  }

  private read(tx: TxView, span: KeySpan, limit?: number): Array<Entry> {
    return tx.range({ ...span, limit }).map(({ key, value }) => {
      const header = this.base.values.decode(tx, value, key)
      return { key, value, header, rank: key.slice(0, -suffixOf(header).length).slice(-rankLength) }
    })
  }

  private entriesOf(tx: TxView, requestIds: ReadonlyArray<bigint>): Array<Entry> {
    const spans = requestIds.map((id) => keysWithin(this.prefix("request", String(id))))
    tx.prefetch([], spans)
    return spans.flatMap((span) => this.read(tx, span))
  }

  // Writing ----------------------------------------------------------------------------------------------------------

  /** Adds a new request. */
  add(id: bigint, request: Requests.StoredRequest): StoreEffect<void> {
    return this.base.operation("add", (tx) => this.reconcile(tx, String(id), request, []))
  }

  /** Updates the sections after a request has changed. */
  update(id: bigint, request: Requests.StoredRequest): StoreEffect<void> {
    return this.base.operation("update", (tx) => this.reconcile(tx, String(id), request, this.entriesOf(tx, [id])))
  }

  /** Removes all messages of these requests. */
  remove(requestIds: ReadonlyArray<bigint>): StoreEffect<void> {
    return this.base.operation("remove", (tx) => {
      const keys = this.entriesOf(tx, requestIds).flatMap((entry) => [entry.key, ...this.queueKeysOf(entry)])
      this.removeKeys(tx, keys)
    })
  }

  /** Makes the sections agree with a request. `entries` are its cells in the section `request`. */
  private reconcile(tx: TxView, requestId: string, request: Requests.StoredRequest, entries: ReadonlyArray<Entry>) {
    const messages = [...Requests.messagesOf(requestId, request), ...request.late]
    const missing = new Set(messages.map(({ id }) => id))
    const isOpen = Requests.isOpen(request)
    const queueKeys = entries.map((entry) => this.queueKeysOf(entry))
    tx.prefetch(queueKeys.flat(), [])
    for (const [i, entry] of entries.entries()) {
      const keys = queueKeys[i]!
      const isReopened = isOpen && keys.every((key) => tx.get(key) === undefined)
      // A message that this same transaction has saved has no stamp yet that could be copied, so it is appended again.
      if (!missing.has(entry.header.id) || (isReopened && entry.rank.slice(-stampLength) >= placeholderStamp(0))) {
        this.removeKeys(tx, [entry.key, ...keys])
        continue
      }
      missing.delete(entry.header.id)
      if (isReopened) this.copy(tx, entry, this.queueOf(tx, entry.header))
      else if (!isOpen) this.removeKeys(tx, keys)
    }
    const { deliverAtMillis, entityId, entityType, shard } = request
    for (const id of missing) this.append(tx, { id, requestId, shard, entityType, entityId, deliverAtMillis }, isOpen)
  }

  private append(tx: TxView, header: Header, isOpen: boolean): void {
    const firstSavePart = encodePart(this.firstSaveMillis(tx))
    const own = this.prefix("request", header.requestId)
    const prefixes = isOpen ? [own, this.queueOf(tx, header)] : [own]
    const value = this.base.values.encode(tx, header, own)
    const index = tx.nextIndex()
    for (const prefix of prefixes) tx.append(prefix + firstSavePart, index, suffixOf(header), value)
    tx.add(this.base.sizeKey, prefixes.length)
  }

  /** When this store saved its first message. The cell is not an entry of the map, so an export leaves it out. */
  private firstSaveMillis(tx: TxView): number {
    const key = this.base.meta + encodePart("firstSave")
    if (tx.get(key) === undefined) tx.set(key, fromCounter(Math.floor(tx.nowMillis())))
    return tx.counter(key)
  }

  /** The prefix under which a message begins to wait for its delivery. */
  private queueOf(tx: TxView, { deliverAtMillis, shard }: Header): Key {
    return deliverAtMillis !== null && deliverAtMillis > tx.nowMillis()
      ? this.prefix("scheduled", deliverAtMillis)
      : this.prefix("ready", shard)
  }

  /** The keys at which a message may wait. */
  private queueKeysOf({ header, rank }: Entry): Array<Key> {
    const prefixes = [this.prefix("ready", header.shard)]
    if (header.deliverAtMillis !== null) prefixes.push(this.prefix("scheduled", header.deliverAtMillis))
    return prefixes.map((prefix) => prefix + rank + suffixOf(header))
  }

  private copy(tx: TxView, { header, rank, value }: Entry, prefix: Key): void {
    this.base.write(tx, prefix + rank + suffixOf(header), undefined, value, undefined)
  }

  private removeKeys(tx: TxView, keys: ReadonlyArray<Key>): void {
    tx.prefetch(keys, [])
    for (const key of keys) {
      const value = tx.get(key)
      if (value !== undefined) this.base.remove(tx, key, value)
    }
  }

  // Reading ----------------------------------------------------------------------------------------------------------

  /** Returns the headers of these requests, oldest first. */
  sort(requestIds: ReadonlyArray<bigint>): StoreEffect<Array<Header>> {
    return this.base.operation("sort", (tx) =>
      this.entriesOf(tx, requestIds)
        .sort(byRank)
        .map(({ header }) => header)
        .filter(({ id, requestId }) => id === requestId)
    )
  }

  /** Returns the oldest wanted messages of these shards that are due at `now`, in their order. */
  oldest(
    shards: ReadonlySet<string>,
    now: number,
    limit: number,
    isWanted: (header: Header) => boolean
  ): StoreEffect<Array<Header>> {
    // A process whose clock is ahead may have made a message ready too early.
    const isChosen = ({ header }: Entry) =>
      shards.has(header.shard) && (header.deliverAtMillis ?? now) <= now && isWanted(header)
    const due = { start: this.prefix("scheduled"), end: prefixEnd(this.prefix("scheduled", now)) }
    // Usually one page has the messages of all shards. Only a backlog needs a range for each shard.
    const allReady = [keysWithin(this.prefix("ready"))]
    return Effect.gen({ self: this }, function* () {
      let found: Array<Entry> = []
      let spans = allReady
      while (spans.length > 0) {
        const pages = yield* this.pagesOf(spans, due)
        if (pages === undefined) {
          // These messages may be older than those found so far, so the search starts over.
          yield* Effect.repeat(this.promote(due), { while: (count) => count === maxPromoted })
          found = []
          spans = allReady
          continue
        }
        found = found.concat(pages.flat().filter(isChosen)).sort(byRank).slice(0, limit)
        const newest = found[limit - 1]
        const lastOfFullPages = pages.flatMap((page) => page[messagesPerPage - 1] ?? [])
        spans =
          spans === allReady
            ? lastOfFullPages.flatMap((last) => [...shards].flatMap((shard) => this.remainingSpanOf(shard, last)))
            : lastOfFullPages
                .filter((last) => newest === undefined || last.rank < newest.rank)
                .flatMap((last) => this.remainingSpanOf(last.header.shard, last))
      }
      return found.map(({ header }) => header)
    })
  }

  /** The keys of a shard's ready messages that come after `last`, if there can be any. */
  private remainingSpanOf(shard: string, last: Item): Array<KeySpan> {
    const { end, start } = keysWithin(this.prefix("ready", shard))
    return end <= last.key ? [] : [{ start: start > last.key ? start : successor(last.key), end }]
  }

  /** Reads a page of each span, in one round trip. Returns `undefined` unless `due` is empty in the same snapshot. */
  private pagesOf(spans: ReadonlyArray<KeySpan>, due: KeySpan): StoreEffect<Array<Array<Entry>> | undefined> {
    return this.base.operation("pages", (tx) => {
      const firstDue = { ...due, limit: 1 }
      tx.prefetch([], [firstDue, ...spans.map((span) => ({ ...span, limit: messagesPerPage }))])
      return tx.range(firstDue).length > 0 ? undefined : spans.map((span) => this.read(tx, span, messagesPerPage))
    })
  }

  /** Moves the first messages of `due` to `ready`, and returns how many. */
  private promote(due: KeySpan): StoreEffect<number> {
    return this.base.operation("promote", (tx) => {
      const entries = this.read(tx, due, maxPromoted)
      for (const entry of entries) {
        this.base.remove(tx, entry.key, entry.value)
        this.copy(tx, entry, this.prefix("ready", entry.header.shard))
      }
      return entries.length
    })
  }
}
