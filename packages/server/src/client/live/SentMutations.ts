/**
 * Tells which of a browser client's mutations the results of its live queries include.
 *
 * A browser client shows an optimistic update for each mutation until the results have the real change. If it dropped
 * the update too early, the edit would flicker. If it dropped it too late, it would show the change twice. The store
 * records which of the client's mutations have ended (`Progress`). So while mutations are in flight, the client follows
 * that progress as one more live query, which has the same version as all other results.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { Order } from "../../protocol/calls/callOrder.ts"
import { valuePrefix } from "../../protocol/live/liveFrames.ts"
import { includes, type Progress, progressTag } from "../../protocol/live/mutations.ts"
import type { Fork } from "../background.ts"
import type { EncodedQuery, QueryResult } from "./LiveTypes.ts"

/**
 * The client keeps following the `Progress` for this many milliseconds after a mutation. The next mutation often comes
 * soon, and then needs no new subscription.
 */
const lingerMillis = 10_000

export interface SentMutation extends Order {
  /** Whether it was sent so long ago that the store may have forgotten its number. */
  readonly isExpired: () => boolean
}

interface Feed {
  subscribe(query: EncodedQuery): () => void
}

const decode = (text: string) =>
  text.startsWith(valuePrefix) ? Exit.succeed(JSON.parse(text.slice(1))) : Exit.fail(text)

export class SentMutations<Call> {
  /** The key of the live query that follows the `Progress`. */
  readonly key: string
  private readonly feed: Feed
  private readonly fork: Fork
  private readonly sent = new Map<Call, SentMutation & { readonly unsubscribe: () => void }>()
  /** The mutations for which the client can't tell whether the last frame includes their changes. */
  private readonly uncertain = new Set<Call>()
  private isRefused = false

  constructor(store: string, feed: Feed, fork: Fork) {
    this.key = progressTag(store)
    this.feed = feed
    this.fork = fork
  }

  /**
   * Whether the client knows which mutations the last frame includes. If not, it could show a change twice.
   * `soon`: the `Progress` query is loading or lags behind. `no`: the server has refused the query, for example by a
   * limit.
   */
  get isKnown(): "yes" | "soon" | "no" {
    return this.uncertain.size === 0 ? "yes" : this.isRefused ? "no" : "soon"
  }

  /**
   * Begins to track a mutation, and subscribes to the `Progress`. Called for each copy, but only the first one counts.
   */
  add(call: Call, mutation: SentMutation): void {
    if (this.sent.has(call)) return
    const payload = JSON.stringify({ pipeline: mutation.pipeline })
    const query: EncodedQuery = {
      key: this.key,
      "~request": { tag: this.key, payload, refusal: undefined, decode }
    }
    this.sent.set(call, { ...mutation, unsubscribe: this.feed.subscribe(query) })
  }

  /** Returns whether the last frame was uncertain about this call. */
  remove(call: Call): boolean {
    const unsubscribe = this.sent.get(call)?.unsubscribe
    if (unsubscribe !== undefined) this.fork(Effect.delay(Effect.sync(unsubscribe), lingerMillis))
    this.sent.delete(call)
    return this.uncertain.delete(call)
  }

  /**
   * Called after each frame, with its result of the `Progress` query. Returns the mutations that the frame includes.
   */
  compare(shown: QueryResult | undefined): ReadonlyArray<Call> {
    if (this.sent.size === 0) return []
    // A query that is subscribed to again keeps its earlier failure until it has loaded.
    this.isRefused = shown?.isCurrent === true && Exit.isFailure(shown.exit)
    if (shown?.isCurrent !== true || Exit.isFailure(shown.exit)) {
      for (const call of this.sent.keys()) this.uncertain.add(call)
      return []
    }
    this.uncertain.clear()
    const progress = shown.exit.value as Progress // see `add`
    // `last` is 0 if the store has no `Progress`. Then either no mutation has reached it yet, or it has expired.
    const hasEnded = ({ isExpired, number }: SentMutation) =>
      progress.last === 0 ? isExpired() : includes(progress, number)
    return [...this.sent].flatMap(([call, mutation]) => (hasEnded(mutation) ? call : []))
  }

  /** Called when no result of the last frame is current any more. */
  forgetFrame(): void {
    this.uncertain.clear()
  }
}
