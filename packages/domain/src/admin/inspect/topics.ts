/**
 * Reads the newest messages of a topic, its dead letters, and how far its subscriptions are behind, for the dashboard
 * and the command line. It changes the position of no subscription.
 */
import * as Effect from "effect/Effect"
import * as Order from "effect/Order"
import type * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Collection } from "../../data/collections/base/Collection.ts"
import * as Description from "../../data/collections/base/Description.ts"
import { liveItems } from "../../data/collections/base/Items.ts"
import { planPage } from "../../data/collections/map/ranges/pages.ts"
import { Backlog, lettersOf } from "../../data/collections/topic/Backlog.ts"
import {
  type Cursor,
  cursorOf,
  positionOf,
  publishedMillisOf,
  subscriptionPrefixOf
} from "../../data/collections/topic/Cursor.ts"
import type { Subscription } from "../../data/collections/topic/DTopic.ts"
import { idOf } from "../../data/collections/topic/messageIds.ts"
import { SubscriptionCells } from "../../data/collections/topic/SubscriptionCells.ts"
import { checkLimit } from "../../data/leases/DeadLetters.ts"
import { keysWithin, prefixEnd, type Stamp, successor } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import type { Store } from "../../stm/store/Store.ts"
import { type Found, listed, maxItems, summarizeItem } from "./items.ts"

export interface Messages {
  readonly messages: ReadonlyArray<{
    readonly publishedMillis: number | undefined
    readonly value: Result.Result<unknown, StoreError>
  }>
  readonly next: string | undefined
}

/** Returns a page of messages, the newest first. `cursor` is `next` of the page before. Reads `limit` + 1 messages. */
export const newest = (
  topic: object,
  limit: number,
  cursor: string | undefined
): Effect.Effect<Messages, StoreError, Store> => {
  const { base } = Description.of(topic)!
  const { items, name } = base
  return inSmallSteps(limit, (most) =>
    base.operation("newest", (tx) => {
      const range = { start: items, end: prefixEnd(items), limit: most, reverse: true }
      const { cells, pageOf } = planPage({ label: `topic ${JSON.stringify(name)}`, prefix: items }, range, { cursor })
      const { entries, next } = pageOf(liveItems(base, tx, cells))
      const messages = entries.map(({ key, value }) => ({
        publishedMillis: publishedMillisOf(key.slice(items.length)),
        value: base.values.decodeOrError(tx, value, key)
      }))
      return { messages, next }
    })
  )
}

/** Returns the first retried letters of a subscription, and then its messages after `cursor`. */
const unreadIn = (base: Collection<any>, tx: TxView, subscription: string, cursor: Cursor, limit: number) => {
  const { items, name } = base
  const backlog = new Backlog(name, subscription)
  const range = { start: successor(items + cursor), end: prefixEnd(items), limit }
  tx.prefetch([backlog.key], [range])
  const next = backlog.nextLetter(tx)
  const others = next ? tx.range({ ...keysWithin(backlog.retried), limit }).filter(({ key }) => key !== next.key) : []
  return [
    ...(next ? [next] : []),
    ...others.map((item) => ({ ...item, cursor: item.key.slice(backlog.retried.length) })),
    ...liveItems(base, tx, range).map((item) => ({ ...item, cursor: item.key.slice(items.length) }))
  ].slice(0, limit)
}

/** Returns the messages that a subscription reads next, with their ids. */
export const unread = (
  topic: object,
  subscription: string,
  limit: number
): Effect.Effect<
  ReadonlyArray<{ readonly id: string; readonly value: Result.Result<unknown, StoreError> }>,
  StoreError,
  Store
> => {
  const { base } = Description.of(topic)!
  return base.operation("unread", (tx) => {
    const cursor = new SubscriptionCells(base).cursorIn(tx, subscription)
    return unreadIn(base, tx, subscription, cursor, checkLimit(limit)).map(({ cursor, key, value }) => ({
      id: idOf(positionOf(cursor)),
      value: base.values.decodeOrError(tx, value, key)
    }))
  })
}

/** Returns the methods of a subscription for its dead letters, without creating it. */
export const deadLettersOf = (
  topic: object,
  subscription: string
): Pick<Subscription<unknown>, "deadLetters" | "retryDeadLetters" | "removeDeadLetters"> =>
  new SubscriptionCells(Description.of(topic)!.base).deadLettersOf<unknown>(subscription)

/** Returns a page of the dead letters of all subscriptions, in the order of their names. */
export const deadLetters = (
  topic: object,
  limit: number,
  after?: { readonly subscription: string; readonly stamp: Stamp }
) => {
  const { base } = Description.of(topic)!
  const prefix = lettersOf(base.name, "dead")
  return Effect.map(
    listed(base, prefix, limit, after && prefix + encodePart(after.subscription) + encodePart(after.stamp)),
    (found) => found.map((each) => ({ ...each, subscription: String(decodePart(each.key, prefix.length).part) }))
  )
}

/** Returns the first dead letters of each subscription that has any, for `weft problems`. It decodes no value. */
export const firstDeadLetters = Effect.fnUntraced(function* (
  topic: object,
  maxSubscriptions: number
): Effect.fn.Return<ReadonlyMap<string, ReadonlyArray<Found>>, StoreError, Store> {
  const { base } = Description.of(topic)!
  const prefix = lettersOf(base.name, "dead")
  const found = new Map<string, ReadonlyArray<Found>>()
  for (let start = prefix; found.size < maxSubscriptions;) {
    const range = { start, end: prefixEnd(prefix) }
    const page = yield* inSmallSteps(maxItems, (limit) =>
      base.operation("inspect", (tx) => tx.peek({ ...range, limit }))
    )
    if (page.length === 0) break
    const { next, part } = decodePart(page[0]!.key, prefix.length)
    start = prefixEnd(page[0]!.key.slice(0, next))
    found.set(String(part), page.filter(({ key }) => key < start).map(summarizeItem))
  }
  return found
})

export interface Lag {
  readonly subscription: string
  /** Messages that it has not read, as far as they were counted. */
  readonly unread: number
  /** Whether there may be more than were counted. */
  readonly hasMore: boolean
  /** The id of the oldest of them. */
  readonly next: string | undefined
  /** When it was published. */
  readonly oldestMillis: number | undefined
}

/**
 * Returns the lag of the subscriptions that are farthest behind, at most `maxSubscriptions`, in the order of their
 * names. Reads one cell for each subscription of the topic, and up to `maxUnread` messages for each that it returns.
 */
export const lags = (
  topic: object,
  maxSubscriptions: number,
  maxUnread: number
): Effect.Effect<ReadonlyArray<Lag>, StoreError, Store> => {
  const { base } = Description.of(topic)!
  const prefix = subscriptionPrefixOf(base.index)
  const subscriptions = base.operation("lag", (tx) => {
    const all = tx
      .peek({ start: prefix, end: prefixEnd(prefix) })
      .map(({ key, value }) => ({ key, cursor: cursorOf(value) }))
    const farthest = new Set(all.toSorted((a, b) => Order.String(a.cursor, b.cursor)).slice(0, maxSubscriptions))
    return all.filter((each) => farthest.has(each))
  })
  return Effect.flatMap(subscriptions, (found) =>
    Effect.forEach(
      found,
      ({ cursor, key }) =>
        inSmallSteps(maxUnread, (limit) =>
          base.operation("lag", (tx): Lag => {
            const subscription = String(decodePart(key, prefix.length).part)
            const unread = unreadIn(base, tx, subscription, cursor, limit)
            const first = unread[0]?.cursor
            return {
              subscription,
              unread: unread.length,
              hasMore: unread.length === limit,
              next: first === undefined ? undefined : idOf(positionOf(first)),
              oldestMillis: first === undefined ? undefined : publishedMillisOf(first)
            }
          })
        ),
      { concurrency: 16 }
    )
  )
}
