/** The cells of a topic's subscriptions, and the operations on them that decode no message. */
import type * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { type Key, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { fromCounter } from "../../../core/values/Value.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { countHandlerOfClient } from "../../../stm/operations/counted.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { KeyOf } from "../../schema/keys/Key.ts"
import type { Collection } from "../base/Collection.ts"
import * as Description from "../base/Description.ts"
import { liveItems } from "../base/Items.ts"
import { type Cursor, cursorOf, cursorValue, positionOf, subscriptionPrefixOf } from "./Cursor.ts"
import { idOf, labelOf, noMessage } from "./messageIds.ts"
import { Retention } from "./Retention.ts"

export class SubscriptionCells {
  /** Prefix of the cells with the cursors of subscriptions: `(name, false, "subscription", subscription)`. */
  readonly prefix: Key
  private readonly base: Collection<any>
  private readonly names: KeyOf<string>

  constructor(base: Collection<any>) {
    this.base = base
    this.names = new KeyOf(Schema.String, `the subscriptions of topic ${JSON.stringify(base.name)}`)
    this.prefix = subscriptionPrefixOf(base.index)
  }

  cursorKey(subscription: string): Key {
    return this.names.encodeOwn(this.prefix, subscription)
  }

  /**
   * Returns the key `(name, null, "epoch", subscription)`. Its cell has the epoch in which the subscription was last
   * read, or the epoch of the position that it was set to. If the store's epoch is higher, the next message has
   * `hasMissed`. An imported subscription has no such cell until its first read. A skip may set it to -1.
   */
  epochKey(subscription: string): Key {
    return this.base.meta + encodePart("epoch") + this.cursorKey(subscription).slice(this.prefix.length)
  }

  /** Throws if the subscription was removed. */
  cursorIn(tx: TxView, subscription: string): Cursor {
    const cursor = tx.get(this.cursorKey(subscription))
    if (cursor !== undefined) return cursorOf(cursor)
    throw invalidInput(
      `The subscription ${JSON.stringify(subscription)} of topic ${JSON.stringify(this.base.name)} was removed. Nothing was done. Subscribe again`
    )
  }

  /** Returns the id of a subscription's next message, or `noMessage`. Waits for as long as that is `known`. */
  nextId(subscription: string, known?: string): Effect.Effect<string, StoreError, any> {
    return this.base.operation("nextId", (tx) => {
      const next = this.nextCursor(tx, subscription)
      const id = next === undefined ? noMessage : idOf(positionOf(next))
      if (id === known) throw retry
      return id
    })
  }

  /** Counts a handler that has run in a client for `millis`. Fails if the subscription was removed. */
  countHandler(
    subscription: string,
    exit: Exit.Exit<unknown, unknown>,
    millis: number
  ): Effect.Effect<void, StoreError, any> {
    return this.base.operation("process.count", (tx) => {
      this.cursorIn(tx, subscription)
      countHandlerOfClient(tx, this.base.name, exit, tx.nowMillis() - millis, subscription)
    })
  }

  /** Moves a subscription past its next message. Fails with `InvalidInput` unless that message has this id. */
  skip(subscription: string, id: string): Effect.Effect<void, StoreError, any> {
    return this.base.operation("skip", (tx) => {
      const key = this.cursorKey(subscription)
      const refuse = (why: string) =>
        invalidInput(`${labelOf(this.base.name, subscription)} ${why}. Nothing was skipped. See \`weft topic lag\``)
      if (tx.get(key) === undefined) throw refuse("does not exist")
      const next = this.nextCursor(tx, subscription)
      if (next === undefined) throw refuse("has no unread message")
      const nextId = idOf(positionOf(next))
      if (nextId !== id) throw refuse(`is at message ${nextId}, not at ${id}`)
      // No handler has dealt with a gap before the skipped message, so the following message must report it.
      if (this.hasGapBefore(tx, subscription, next)) tx.set(this.epochKey(subscription), fromCounter(-1))
      tx.set(key, cursorValue(next))
    })
  }

  /** Whether unread messages before `next` were removed, or have expired. */
  private hasGapBefore(tx: TxView, subscription: string, next: Cursor): boolean {
    const [{ items }, cursor] = [this.base, this.cursorIn(tx, subscription)]
    const expired = { start: successor(items + cursor), end: items + next, limit: 1 }
    return new Retention(this.base).removedUpTo(tx) > cursor || tx.range(expired).length > 0
  }

  private nextCursor(tx: TxView, subscription: string): Cursor | undefined {
    const { items } = this.base
    const unread = { start: successor(items + this.cursorIn(tx, subscription)), end: prefixEnd(items), limit: 1 }
    return liveItems(this.base, tx, unread)[0]?.key.slice(items.length)
  }
}

/** Implements `weft topic skip`. */
export const skipMessage = (topic: object, subscription: string, id: string): Effect.Effect<void, StoreError, Store> =>
  new SubscriptionCells(Description.of(topic)!.base).skip(subscription, id)
