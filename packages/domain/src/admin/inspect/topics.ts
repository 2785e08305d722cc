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
import { Backlog, lettersOf, type Unread } from "../../data/collections/topic/Backlog.ts"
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
import { invalidInput } from "../../backend/errors.ts"
import { checkLimit } from "../../data/leases/DeadLetters.ts"
import { type Key, keysWithin, prefixEnd, Stamp, successor } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import type { Store } from "../../stm/store/Store.ts"
import { type Counted, countCells, countLive, type Found, listed, maxItems, summarizeItem } from "./items.ts"
import { maxDead, scan, type Scanned } from "./scan.ts"

export { idOf }

export interface Message {
  readonly id: string
  readonly publishedMillis: number | undefined
  readonly value: Result.Result<unknown, StoreError>
}

export interface Messages {
  readonly messages: ReadonlyArray<Message>
  readonly next: string | undefined
}

const messageOf = (base: Collection<any>, tx: TxView, { key, value }: Item, cursor: Cursor): Message => ({
  id: idOf(positionOf(cursor)),
  publishedMillis: publishedMillisOf(cursor),
  value: base.values.decodeOrError(tx, value, key)
})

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
      return { messages: entries.map((item) => messageOf(base, tx, item, item.key.slice(items.length))), next }
    })
  )
}

const stampOfId = (id: string): Stamp => {
  const [, version, index] = /^(\d{1,16})\.(\d{1,5})$/.exec(id)?.map(Number) ?? []
  if (Number.isSafeInteger(version) && index! <= 0xffff) return new Stamp(version!, index!)
  throw invalidInput(`${JSON.stringify(id)} is not the id of a message. An id looks like 12.0`)
}

/** Returns the message with an id. If the topic has lost it, a subscription may still have it as a letter. */
export const message = (topic: object, id: string): Effect.Effect<Message | undefined, StoreError, Store> => {
  const { base } = Description.of(topic)!
  return base.operation("message", (tx) => {
    const stamp = encodePart(stampOfId(id))
    const rangeUnder = (prefix: Key) => ({ start: prefix + stamp, end: prefixEnd(prefix + stamp), limit: 1 })
    const firstUnder = (prefixes: ReadonlyArray<Key>) => {
      tx.prefetch([], prefixes.map(rangeUnder))
      return prefixes.flatMap((prefix) =>
        liveItems(base, tx, rangeUnder(prefix)).map((item) => messageOf(base, tx, item, item.key.slice(prefix.length)))
      )[0]
    }
    const prefix = subscriptionPrefixOf(base.index)
    const letters = () =>
      tx.peek(keysWithin(prefix)).flatMap(({ key }) => {
        const { dead, retried } = new Backlog(base.name, String(decodePart(key, prefix.length).part))
        return [retried, dead]
      })
    return firstUnder([base.items]) ?? firstUnder(letters())
  })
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
    ...others.map((item): Unread => ({ ...item, slot: "letter", cursor: item.key.slice(backlog.retried.length) })),
    ...liveItems(base, tx, range).map((item): Unread => ({
      ...item,
      slot: "message",
      cursor: item.key.slice(items.length)
    }))
  ].slice(0, limit)
}

/** Returns the messages that a subscription reads next, with their ids. */
export const unread = (
  topic: object,
  subscription: string,
  limit: number
): Effect.Effect<ReadonlyArray<Message>, StoreError, Store> => {
  const { base } = Description.of(topic)!
  return base.operation("unread", (tx) => {
    const cursor = new SubscriptionCells(base).cursorIn(tx, subscription)
    return unreadIn(base, tx, subscription, cursor, checkLimit(limit)).map((each) =>
      messageOf(base, tx, each, each.cursor)
    )
  })
}

/** Returns the methods of a subscription for its dead letters, without creating it. */
export const deadLettersOf = (
  topic: object,
  subscription: string
): Pick<Subscription<unknown>, "deadLetters" | "retryDeadLetters" | "removeDeadLetters"> =>
  new SubscriptionCells(Description.of(topic)!.base).deadLettersOf<unknown>(subscription)

/** Returns a page of the dead letters of all subscriptions in the order of their names, or of `only` one. */
export const deadLetters = (
  topic: object,
  limit: number,
  after?: { readonly subscription: string; readonly stamp: Stamp },
  only?: string
) => {
  const { base } = Description.of(topic)!
  const prefix = lettersOf(base.name, "dead")
  return Effect.map(
    listed(
      base,
      only === undefined ? prefix : prefix + encodePart(only),
      limit,
      after && prefix + encodePart(after.subscription) + encodePart(after.stamp)
    ),
    (found) => found.map((each) => ({ ...each, subscription: String(decodePart(each.key, prefix.length).part) }))
  )
}

export const countMessages = (name: string, limit: number): Effect.Effect<Counted, StoreError, Store> =>
  countLive(keysWithin(encode([name, true])), limit)

export const countDeadLetters = (name: string, limit: number): Effect.Effect<Counted, StoreError, Store> =>
  countCells(keysWithin(lettersOf(name, "dead")), limit)

/**
 * Returns the dead letters of each subscription that has any, for `weft problems`. It decodes no value. After `maxRead`
 * letters, it reads only the first few of each further subscription.
 */
export const deadBySubscription = Effect.fnUntraced(function* (
  name: string,
  maxSubscriptions: number,
  maxRead: number = maxDead
): Effect.fn.Return<ReadonlyMap<string, Scanned<Found>>, StoreError, Store> {
  const prefix = lettersOf(name, "dead")
  const all = new Map<string, Scanned<Found>>()
  for (let [start, limit] = [prefix, maxRead]; all.size < maxSubscriptions; limit = maxItems) {
    const { found, hasMore } = yield* scan({ start, end: prefixEnd(prefix), limit }, (item) => ({
      ...summarizeItem(item),
      subscription: String(decodePart(item.key, prefix.length).part)
    }))
    const last = found.at(-1)?.subscription
    for (const [subscription, letters] of Map.groupBy(found, (each) => each.subscription))
      all.set(subscription, { found: letters, hasMore: hasMore && subscription === last })
    if (!hasMore) break
    start = prefixEnd(prefix + encodePart(last!))
  }
  return all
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
  /** Set if a handler has failed on it. Only workers count their `times`. */
  readonly failure: { readonly times: number; readonly error: string | undefined } | undefined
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
            const { error, failures = 0 } =
              (unread[0] && new Backlog(base.name, subscription).countOf(tx, unread[0])) ?? {}
            return {
              subscription,
              unread: unread.length,
              hasMore: unread.length === limit,
              next: first === undefined ? undefined : idOf(positionOf(first)),
              oldestMillis: first === undefined ? undefined : publishedMillisOf(first),
              failure: failures > 0 || error !== undefined ? { times: failures, error } : undefined
            }
          })
        ),
      { concurrency: 16 }
    )
  )
}
