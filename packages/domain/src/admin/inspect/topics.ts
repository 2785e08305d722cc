/**
 * Reads the newest messages of a topic, and how far its subscriptions are behind, for the dashboard and the command
 * line. It changes the position of no subscription.
 */
import * as Effect from "effect/Effect"
import * as Order from "effect/Order"
import type * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Description from "../../data/collections/base/Description.ts"
import { liveItems } from "../../data/collections/base/Items.ts"
import { planPage } from "../../data/collections/map/ranges/pages.ts"
import { cursorOf, positionOf, publishedMillisOf, subscriptionPrefixOf } from "../../data/collections/topic/Cursor.ts"
import { idOf } from "../../data/collections/topic/messageIds.ts"
import { prefixEnd, successor } from "../../core/keys/Key.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import type { Store } from "../../stm/store/Store.ts"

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
  const { items } = base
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
            const start = successor(items + cursor)
            const unread = liveItems(base, tx, { start, end: prefixEnd(items), limit })
            const first = unread[0]?.key.slice(items.length)
            return {
              subscription: String(decodePart(key, prefix.length).part),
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
