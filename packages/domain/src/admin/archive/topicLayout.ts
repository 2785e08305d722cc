/**
 * Exports and imports a `DTopic` as lines of text: one for each message, each subscription, and each dead or retried
 * letter. The line of a subscription comes after the last message that it has read. So the file needs no positions,
 * which differ between stores.
 */
import * as Schema from "effect/Schema"
import { type Key, keysWithin, onlyKey } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { historyOf, withDeliveries } from "../../core/values/ValueMetadata.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import type { Collection } from "../../data/collections/base/Collection.ts"
import { Backlog, lettersOf } from "../../data/collections/topic/Backlog.ts"
import { type Cursor, cursorOf, cursorValue } from "../../data/collections/topic/Cursor.ts"
import { dueMillisOf } from "../../data/collections/topic/Retention.ts"
import { scheduleEviction } from "../../data/expiry/scheduleEviction.ts"
import {
  expiryField,
  withLineExpiry,
  expiryFieldOf,
  hasCellOf,
  type Layout,
  type Line,
  stampOf,
  storedValue as value,
  wholeValue
} from "./Layout.ts"

/** A line with its position in the topic, by which `arrange` orders the lines. */
interface PositionedLine {
  readonly kind: "message" | "subscription" | "expired" | "letter"
  readonly cursor: Cursor
  readonly line: Line
}

/**
 * Returns a function that puts subscriptions between messages. Subscriptions between the same two messages are in the
 * order of their names. All subscriptions are passed to it before the first message.
 */
const makeArrange = (): NonNullable<Layout["arrange"]> => {
  const subscriptions: Array<PositionedLine> = []
  let isSorted = false
  let next = 0
  let expired: Cursor = ""
  let hasMessages = false
  const subscriptionsBefore = (cursor: Cursor | undefined): ReadonlyArray<Line> => {
    const first = next
    if (!isSorted) subscriptions.sort((a, b) => (a.cursor < b.cursor ? -1 : 1))
    isSorted = true
    while (next < subscriptions.length && (cursor === undefined || subscriptions[next]!.cursor < cursor)) next++
    return subscriptions
      .slice(first, next)
      .sort((a, b) => (a.line["subscription"] < b.line["subscription"] ? -1 : 1))
      .map(({ cursor: at, line }) => (at < expired ? { ...line, hasMissed: true } : line))
  }
  return (lines, isLast) => {
    const out: Array<Line> = []
    for (const positioned of lines as ReadonlyArray<PositionedLine>) {
      if (positioned.kind === "expired") {
        // Only messages that expired before the first live message count as missed. An import rewinds a subscription
        // with `hasMissed` to the start. If later expired messages counted, it would read messages twice.
        if (!hasMessages) expired = positioned.cursor
      } else if (positioned.kind === "subscription") subscriptions.push(positioned)
      else if (positioned.kind === "letter") out.push(positioned.line)
      else {
        hasMessages = true
        out.push(...subscriptionsBefore(positioned.cursor), positioned.line)
      }
    }
    return isLast ? [...out, ...subscriptionsBefore(undefined)] : out
  }
}

const letter = Schema.Struct({
  /** The name of its subscription. */
  letterOf: Schema.String,
  value,
  /** Absent if it was retried. */
  isDead: Schema.optionalKey(Schema.Literal(true)),
  deliveries: Schema.optionalKey(Schema.Natural),
  failure: Schema.optionalKey(Schema.String)
})

const writeLetter = (tx: TxView, topic: string, cursor: Cursor, line: Line): void => {
  const { deliveries = 0, failure, isDead, letterOf, value } = line
  const backlog = new Backlog(topic, letterOf)
  if (isDead === true) tx.set(backlog.dead + cursor, withDeliveries(value, deliveries, failure))
  else backlog.addLetter(tx, cursor, value)
}

export const topicLayout = (base: Collection<any>): Layout => {
  const subscriptions: Key = base.index + encodePart("subscription")
  const expired: Key = base.meta + encodePart("expired")
  const [dead, retried] = [lettersOf(base.name, "dead"), lettersOf(base.name, "retried")]
  const letters = [keysWithin(dead), keysWithin(retried)]
  const message = Schema.Struct({ value, ...expiryField })
  const subscription = Schema.Struct({
    subscription: Schema.String,
    /** Whether messages have expired that it had not read. */
    hasMissed: Schema.optionalKey(Schema.Literal(true))
  })
  return {
    ranges: [onlyKey(expired), keysWithin(subscriptions), ...letters, keysWithin(base.items)],
    schemaOf: (line) => ("subscription" in line ? subscription : "letterOf" in line ? letter : message),
    pathOf: wholeValue,
    read: ({ key, value }): PositionedLine => {
      if (key === expired) return { kind: "expired", cursor: cursorOf(value), line: {} }
      if (key.startsWith(subscriptions)) {
        const line = { subscription: decodePart(key, subscriptions.length).part }
        return { kind: "subscription", cursor: cursorOf(value), line }
      }
      if (!key.startsWith(base.items)) {
        const [isDead, { deliveries, error }] = [key.startsWith(dead), historyOf(value)]
        const letterOf = decodePart(key, (isDead ? dead : retried).length).part
        const history = isDead && { isDead, deliveries, ...(error !== undefined && { failure: error }) }
        return { kind: "letter", cursor: "", line: { letterOf, value, ...history } }
      }
      const line = { value, ...expiryFieldOf(value) }
      return { kind: "message", cursor: key.slice(base.items.length), line }
    },
    readExpired: (key): PositionedLine => ({ kind: "expired", cursor: key.slice(base.items.length), line: {} }),
    overwrites: hasCellOf(({ subscription: name }) => (name === undefined ? name : subscriptions + encodePart(name))),
    write: (tx, line, index) => {
      const cursor: Cursor = encodePart(stampOf(index))
      if ("letterOf" in line) return writeLetter(tx, base.name, cursor, line)
      const { expiresMillis } = line
      if (expiresMillis !== undefined) scheduleEviction(tx, base.expiring!, dueMillisOf(expiresMillis), "ownWrite")
      if (!("subscription" in line)) return tx.set(base.items + cursor, withLineExpiry(base, tx, line["value"], line))
      const { hasMissed, subscription: name } = line
      // The cursor "" is before all messages. With `expired` set above it, the subscription learns that it has missed
      // some.
      tx.set(subscriptions + encodePart(name), cursorValue(hasMissed === true ? "" : cursor))
      if (hasMissed === true) tx.set(expired, cursorValue(encodePart(stampOf(0))))
    },
    arrange: makeArrange()
  }
}
