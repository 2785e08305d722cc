/** The cells of a topic's subscriptions, and the operations on them that decode no message. */
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { type Key, keysWithin, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { fromCounter } from "../../../core/values/Value.ts"
import { withDeliveries, withoutExpiry } from "../../../core/values/ValueMetadata.ts"
import { addFenceCheck } from "../../../stm/fences/writeFences.ts"
import { limitsOf } from "../../../stm/kernel/refusals.ts"
import { type Item, retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { countHandlerOfClient } from "../../../stm/operations/counted.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { DeadLetters } from "../../leases/DeadLetters.ts"
import { warnOfDeadLetter } from "../../leases/redelivery.ts"
import { KeyOf } from "../../schema/keys/Key.ts"
import type { Collection } from "../base/Collection.ts"
import * as Description from "../base/Description.ts"
import { liveItems } from "../base/Items.ts"
import { Backlog, type Unread } from "./Backlog.ts"
import { type Cursor, cursorOf, cursorValue, positionOf, subscriptionPrefixOf } from "./Cursor.ts"
import { idOf, labelOf, noMessage } from "./messageIds.ts"
import type { Delivered, DeliveryEvent } from "./MessageRetries.ts"
import { maxPageMessages, Retention } from "./Retention.ts"

type Call<A> = Effect.Effect<A, StoreError, any>

/** What a subscription can do with its dead letters. */
type DeadLetterMethods<A> = {
  readonly deadLetters: DeadLetters<A>["list"]
  readonly retryDeadLetters: DeadLetters<A>["retry"]
  readonly removeDeadLetters: DeadLetters<A>["remove"]
}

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

  backlog(subscription: string): Backlog {
    return new Backlog(this.base.name, subscription)
  }

  /** Throws if the subscription was removed. */
  cursorIn(tx: TxView, subscription: string): Cursor {
    const cursor = tx.get(this.cursorKey(subscription))
    if (cursor !== undefined) return cursorOf(cursor)
    throw invalidInput(
      `The subscription ${JSON.stringify(subscription)} of topic ${JSON.stringify(this.base.name)} was removed, or never existed. Nothing was done. Subscribe again`
    )
  }

  /** Returns the id of a subscription's next message, or `noMessage`. Waits for as long as that is `known`. */
  nextId(subscription: string, known?: string): Effect.Effect<string, StoreError, any> {
    return this.base.operation("nextId", (tx) => {
      const next = this.next(tx, subscription)
      const id = next === undefined ? noMessage : idOf(positionOf(next.cursor))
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
      const next = this.next(tx, subscription)
      if (next === undefined) throw refuse("has no unread message")
      const nextId = idOf(positionOf(next.cursor))
      if (nextId !== id) throw refuse(`is at message ${nextId}, not at ${id}`)
      this.pass(tx, subscription, next)
    })
  }

  /** Moves past a message that no handler has finished. */
  private pass(tx: TxView, subscription: string, next: Unread): void {
    const backlog = this.backlog(subscription)
    if (next.slot === "letter") return backlog.removeLetter(tx, next)
    // No handler has dealt with a gap before this message, so the following message must report it.
    if (this.hasGapBefore(tx, subscription, next.cursor)) tx.set(this.epochKey(subscription), fromCounter(-1))
    backlog.setCount(tx, "message", undefined)
    tx.set(this.cursorKey(subscription), cursorValue(next.cursor))
  }

  /** Stores an event of a message's delivery. Returns `false` if the subscription has moved since, or was removed. */
  record(subscription: string, cursorAt: () => Cursor, event: DeliveryEvent): Call<boolean> {
    return this.base.operation("process.record", (tx) => {
      const [backlog, cursor, { deliveries }] = [this.backlog(subscription), cursorAt(), event]
      tx.prefetch([this.cursorKey(subscription), backlog.key], [])
      if (tx.get(this.cursorKey(subscription)) === undefined) return false
      const next = backlog.letterAt(tx, cursor) ?? this.nextMessage(tx, subscription)
      if (next?.cursor !== cursor) return false
      const before = backlog.countOf(tx, next)
      // A lower count is from a `seek`. With a higher one, this is a late copy of a call that was repeated.
      if (![deliveries - 1, deliveries].includes(before?.deliveries ?? 0)) return false
      this.checkNotDropped(tx)
      if (event._tag === "Dead") {
        this.bury(tx, subscription, next, event)
        return true
      }
      backlog.setCount(tx, next.slot, {
        ...before,
        cursor,
        deliveries: event._tag === "Cancelled" ? deliveries - 1 : deliveries,
        error: event.error ?? before?.error,
        dueMillis: event._tag === "Cancelled" ? (before?.dueMillis ?? tx.nowMillis()) : before?.dueMillis,
        ...(event._tag === "Begun" && before?.deliveries !== deliveries && { dueMillis: undefined }),
        ...(event._tag === "Failed" && {
          failures: event.failures,
          firstFailedMillis: before?.firstFailedMillis ?? tx.nowMillis(),
          dueMillis: tx.nowMillis() + event.backoffMillis
        })
      })
      return true
    })
  }

  /** Returns the count of a message for a worker, or `undefined` if it has none. */
  delivered(tx: TxView, backlog: Backlog, next: Pick<Unread, "cursor" | "slot">): Delivered | undefined {
    const count = backlog.countOf(tx, next)
    if (count === undefined) return undefined
    const now = tx.nowMillis()
    const { deliveries, dueMillis = now, failures = 0, firstFailedMillis = now, suspects } = count
    return { deliveries, failures, failingMillis: now - firstFailedMillis, waitMillis: dueMillis - now, suspects }
  }

  /** Makes a dead letter. If its error or its count would make it too large for the store, it goes without. */
  private bury(
    tx: TxView,
    subscription: string,
    next: Unread,
    { deliveries, error }: DeliveryEvent & { _tag: "Dead" }
  ) {
    const plain = withoutExpiry(next.value)
    const letters = [withDeliveries(plain, deliveries, error), withDeliveries(plain, deliveries)]
    this.pass(tx, subscription, next)
    const letter = letters.find(({ size }) => size <= limitsOf(tx).valueBytes) ?? plain
    tx.set(this.backlog(subscription).dead + next.cursor, letter)
    const subject = `${labelOf(this.base.name, subscription)}: message ${idOf(positionOf(next.cursor))}`
    tx.onCommit({ effect: warnOfDeadLetter(subject, { deliveries, error }) })
  }

  /** A letter that is written while its topic is being dropped might stay. */
  private checkNotDropped(tx: TxView): void {
    addFenceCheck(tx, this.base.registration.fenceIn(tx.store))
  }

  /** 8045a955e removed a subscription without its dead letters. These can still be listed and removed. */
  deadLettersOf<A>(subscription: string): DeadLetterMethods<A> {
    const letters = this.base.operation("deadLetters", (tx) => {
      const isRemoved = tx.get(this.cursorKey(subscription)) === undefined
      const backlog = this.backlog(subscription)
      const prefix = backlog.dead
      if (isRemoved && tx.range({ ...keysWithin(prefix), limit: 1 }).length === 0) this.cursorIn(tx, subscription)
      const requeue = (tx: TxView, items: ReadonlyArray<Item>) => {
        this.cursorIn(tx, subscription)
        this.checkNotDropped(tx)
        for (const { key, value } of items) backlog.addLetter(tx, key.slice(prefix.length), value)
      }
      return new DeadLetters<A>(this.base, {
        label: `topic ${JSON.stringify(this.base.name)}`,
        prefix,
        stampOf: (key) => positionOf(key.slice(prefix.length)),
        requeue,
        remove: (tx, key) => tx.delete(key)
      })
    })
    return {
      deadLetters: (page) => Effect.flatMap(letters, ({ list }) => list(page)),
      retryDeadLetters: (...which) => Effect.flatMap(letters, ({ retry }) => retry(...which)),
      removeDeadLetters: (...which) => Effect.flatMap(letters, ({ remove }) => remove(...which))
    }
  }

  remove(subscription: string): Call<void> {
    const step = inSmallSteps(maxPageMessages, (limit) =>
      Effect.map(this.removeStep(subscription, limit), (found) => found < limit)
    )
    return Effect.asVoid(Effect.repeat(step, { until: (isDone) => isDone }))
  }

  /**
   * Deletes up to `limit` letters, and returns how many. With fewer it also deletes the subscription, so an interruption
   * leaves no letter alone.
   */
  removeStep(subscription: string, limit: number): Call<number> {
    return this.base.operation("unsubscribe", (tx) => {
      const keys = [this.cursorKey(subscription), this.epochKey(subscription)]
      const { dead, key, retried } = this.backlog(subscription)
      const ranges = [dead, retried].map((prefix) => ({ ...keysWithin(prefix), limit }))
      tx.prefetch([], ranges)
      const letters = ranges.flatMap((range) => tx.range(range)).slice(0, limit)
      for (const letter of letters) tx.delete(letter.key)
      if (letters.length < limit) for (const each of [...keys, key]) tx.delete(each)
      return letters.length
    })
  }

  /** Whether unread messages before `next` were removed, or have expired. */
  private hasGapBefore(tx: TxView, subscription: string, next: Cursor): boolean {
    const [{ items }, cursor] = [this.base, this.cursorIn(tx, subscription)]
    const expired = { start: successor(items + cursor), end: items + next, limit: 1 }
    return new Retention(this.base).removedUpTo(tx) > cursor || tx.range(expired).length > 0
  }

  /** Returns what a subscription reads next. Throws if it was removed. */
  next(tx: TxView, subscription: string): Unread | undefined {
    const backlog = this.backlog(subscription)
    tx.prefetch([this.cursorKey(subscription), backlog.key], [])
    this.cursorIn(tx, subscription)
    return backlog.nextLetter(tx) ?? this.nextMessage(tx, subscription)
  }

  private nextMessage(tx: TxView, subscription: string): Unread | undefined {
    const { items } = this.base
    const unread = { start: successor(items + this.cursorIn(tx, subscription)), end: prefixEnd(items), limit: 1 }
    const [first] = liveItems(this.base, tx, unread)
    return first && { ...first, slot: "message", cursor: first.key.slice(items.length) }
  }
}

/** Implements `weft topic skip`. */
export const skipMessage = (topic: object, subscription: string, id: string): Effect.Effect<void, StoreError, Store> =>
  new SubscriptionCells(Description.of(topic)!.base).skip(subscription, id)
