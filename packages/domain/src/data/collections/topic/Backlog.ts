/**
 * What a subscription stores once a message has failed: the counts of deliveries, its dead letters, and the dead letters
 * that were retried. All of these *letters* are copies of messages, so they outlive the topic's retention.
 *
 * A message that succeeds costs no write here, so nothing records that its first delivery has begun. If the worker dies
 * then, the cleanup of its lock counts that delivery (`deadWorkers.ts`). A worker records each later delivery before
 * its handler starts, so the cleanup can tell a crash of the handler from a death during a backoff.
 *
 * The cleanup has no handle of the topic, so this needs only names.
 */
import { type Key, keysWithin, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { jsonOf, jsonValue } from "../../../core/values/JsonValue.ts"
import type { Value } from "../../../core/values/Value.ts"
import { isExpired } from "../../../core/values/ValueMetadata.ts"
import { limitsOf } from "../../../stm/kernel/refusals.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { backoffAfterCrash, isSuspect } from "../../leases/crashes.ts"
import { type Cursor, cursorOf, subscriptionPrefixOf } from "./Cursor.ts"
import { maxBackoffMillis } from "./MessageRetries.ts"

/** A message of the topic or a retried letter, which a subscription has not finished. */
export interface Unread {
  readonly slot: "message" | "letter"
  readonly cursor: Cursor
  readonly key: Key
  readonly value: Value
}

/** The deliveries of one message. Times are the store's. */
export interface Count {
  readonly cursor: Cursor
  readonly deliveries: number
  /** The deliveries whose handler has failed. Any other is running, or has crashed. */
  readonly failures?: number | undefined
  readonly firstFailedMillis?: number | undefined
  /** When the next delivery may begin. `undefined` while one runs. */
  readonly dueMillis?: number | undefined
  /** The suspects of the process in the last crash (`crashes.ts`). */
  readonly suspects?: number | undefined
  /** The last error of a handler. It is left out if the store's limit on values has no room for it. */
  readonly error?: string | undefined
}

/**
 * `letter` is present whenever there are retried letters, so that other subscriptions need not search for any. A count
 * holds only for its cursor, because 8045a955e moved a subscription without clearing it.
 */
type Counts = { readonly [Slot in Unread["slot"]]?: Count | undefined }

const noCount: Count = { cursor: "", deliveries: 0 }

const crashesOf = ({ deliveries, failures = 0 }: Count): number => deliveries - failures

/** The prefix of the dead or the retried letters of all subscriptions of a topic. */
export const lettersOf = (topic: string, state: "dead" | "retried"): Key => encode([topic, false, state])

export class Backlog {
  /** `(name, null, "deliveries", subscription)`, with `Counts`. */
  readonly key: Key
  private readonly topic: string
  private readonly part: Key

  constructor(topic: string, subscription: string) {
    this.topic = topic
    this.part = encodePart(subscription)
    this.key = encode([topic, null, "deliveries"]) + this.part
  }

  /** The prefix of the dead letters. Their cursors follow. */
  get dead(): Key {
    return lettersOf(this.topic, "dead") + this.part
  }

  get retried(): Key {
    return lettersOf(this.topic, "retried") + this.part
  }

  private counts(tx: TxView): Counts {
    const value = tx.get(this.key)
    return value === undefined ? {} : (jsonOf(value) as Counts)
  }

  /** Sets or clears the count of a slot. */
  setCount(tx: TxView, slot: Unread["slot"], count: Count | undefined): void {
    const before = this.counts(tx)
    if (before[slot] === count) return
    const counts = { ...before, [slot]: count }
    if ((counts.message ?? counts.letter) === undefined) return tx.delete(this.key)
    const value = jsonValue(counts)
    // An error must not make the count too large for the store.
    if (value.size <= limitsOf(tx).valueBytes) return tx.set(this.key, value)
    const [message, letter] = [counts.message, counts.letter].map((each) => each && { ...each, error: undefined })
    tx.set(this.key, jsonValue({ message, letter }))
  }

  countOf(tx: TxView, { cursor, slot }: Pick<Unread, "cursor" | "slot">): Count | undefined {
    const count = this.counts(tx)[slot]
    return count?.cursor === cursor ? count : undefined
  }

  /** Returns the retried letter at a cursor, if there is one. */
  letterAt(tx: TxView, cursor: Cursor): Unread | undefined {
    if (this.counts(tx).letter === undefined) return undefined
    const key = this.retried + cursor
    const value = tx.get(key)
    return value && { slot: "letter", cursor, key, value }
  }

  /** Returns the retried letter that has a count, so that an older letter does not reset that, or else the oldest. */
  nextLetter(tx: TxView): Unread | undefined {
    const { letter } = this.counts(tx)
    if (letter === undefined) return undefined
    const [oldest] = tx.range({ ...keysWithin(this.retried), limit: 1 })
    return oldest && (this.letterAt(tx, letter.cursor) ?? this.letterAt(tx, oldest.key.slice(this.retried.length)))
  }

  addLetter(tx: TxView, cursor: Cursor, value: Value): void {
    this.setCount(tx, "letter", this.counts(tx).letter ?? noCount)
    tx.set(this.retried + cursor, value)
  }

  removeLetter(tx: TxView, letter: Unread): void {
    const hasOthers = tx.range({ ...keysWithin(this.retried), limit: 2 }).length > 1
    if (!hasOthers || this.countOf(tx, letter) !== undefined)
      this.setCount(tx, "letter", hasOthers ? noCount : undefined)
    tx.delete(letter.key)
  }

  /** Whether the death of the active worker makes its message a suspect. */
  hasSuspect(tx: TxView): boolean {
    const running = this.running(tx)
    return running !== undefined && isSuspect(crashesOf(running.count))
  }

  /**
   * Counts a crash after the death of the active worker. The backoff holds up all later messages, so it is far shorter
   * than a job's. `seed` must differ between the subscriptions of a process, or their handlers would start together.
   */
  countCrash(tx: TxView, suspects: number, seed: string): void {
    const running = this.running(tx)
    if (running === undefined) return
    const dueMillis = tx.nowMillis() + backoffAfterCrash(crashesOf(running.count), seed, maxBackoffMillis)
    this.setCount(tx, running.slot, { ...running.count, dueMillis, suspects })
  }

  /** Returns the delivery that the active worker may be running, which may be a first one. */
  private running(tx: TxView): { readonly slot: Unread["slot"]; readonly count: Count } | undefined {
    const position = tx.get(subscriptionPrefixOf(encode([this.topic, false])) + this.part)
    if (position === undefined) return undefined
    const items = encode([this.topic, true])
    // A publisher must not make the cleanup conflict. An eviction may leave one expired message (`Retention.ts`).
    const message = tx
      .peek({ start: successor(items + cursorOf(position)), end: prefixEnd(items), limit: 2 })
      .find(({ value }) => !isExpired(value, tx.nowMillis()))
    const next = this.nextLetter(tx) ?? (message && { slot: "message", cursor: message.key.slice(items.length) })
    if (next === undefined) return undefined
    const { cursor, slot } = next
    const count = this.countOf(tx, next)
    if (count === undefined || count.deliveries === 0) return { slot, count: { cursor, deliveries: 1 } }
    return count.dueMillis === undefined ? { slot, count } : undefined
  }
}
