/** Reads the messages and the subscriptions of a topic, for the dashboard and for `weft topic`. */
import * as Effect from "effect/Effect"
import { InspectTopics, storeNow } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { maxRows, pageRows, type Row, type Rows, type Subscription } from "../protocol/operators/AdminResponses.ts"
import { dateOf, fieldsBy } from "./columns.ts"
import type { EntryOf, Read } from "./Viewer.ts"

type Topic = EntryOf<"DTopic">

/** The maximum number of unread messages that are counted for each subscription. Each counted message must be read. */
const maxUnread = 500

const storeTime = Effect.flatMap(Store, ({ engine }) => storeNow(engine.backend))

/** Returns how far the subscriptions of a topic are behind. It lists only the `maxRows` that are farthest behind. */
export const subscriptionsOf = ({ handle }: Topic, maxCounted: number = maxUnread): Read<ReadonlyArray<Subscription>> =>
  Effect.zipWith(InspectTopics.lags(handle, maxRows, maxCounted), storeTime, (lags, now) =>
    lags.map(({ failure, hasMore, next, oldestMillis, subscription, unread }) => ({
      name: subscription,
      unread,
      hasMore,
      lagMillis: oldestMillis === undefined ? undefined : Math.max(0, now - oldestMillis),
      next,
      failures: failure?.times,
      error: failure?.error
    }))
  )

/** Returns the subscriptions that fail on their next message, by its id. */
export const stuckAt = (topic: Topic): Read<ReadonlyMap<string | undefined, ReadonlyArray<Subscription>>> =>
  Effect.map(subscriptionsOf(topic, 1), (all) =>
    Map.groupBy(
      all.filter(({ failures }) => failures !== undefined),
      ({ next }) => next
    )
  )

const rowsOf = (topic: Topic, read: Read<InspectTopics.Messages>): Read<Rows> =>
  Effect.zipWith(read, stuckAt(topic), ({ messages, next }, stuck) => ({
    next,
    rows: messages.map(({ id, publishedMillis, value }): Row => ({
      id,
      cells: {
        message: id,
        ...(publishedMillis !== undefined && { published: dateOf(publishedMillis) })
      },
      fields: fieldsBy(topic)(value),
      failsIn: stuck.get(id)?.map(({ name }) => name)
    }))
  }))

/** Returns a page of the messages, the newest first. */
export const newestMessages = (topic: Topic, cursor: string | undefined): Read<Rows> =>
  rowsOf(topic, InspectTopics.newest(topic.handle, pageRows, cursor))

/** Returns a page that has only the message with this id, if there is one. */
export const oneMessage = (topic: Topic, id: string): Read<Rows> =>
  rowsOf(
    topic,
    Effect.map(InspectTopics.message(topic.handle, id), (found) => ({
      messages: found ? [found] : [],
      next: undefined
    }))
  )
