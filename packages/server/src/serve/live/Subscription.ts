/**
 * One live query of one client, on the server: the shared query that it follows, and the result that the client has.
 * `Subscriber.ts` explains its lifecycle. Its admission is the check of the user's permission and the payload, and an
 * `Agreement` is the set of results for one frame (`agreement.ts`).
 */
import type * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import type { StoreError } from "@weft/domain/StoreError"
import { storeIsSilent, type Update, valuePrefix } from "../../protocol/live/liveFrames.ts"
import type { PartitionWatch } from "../outages/PartitionWatch.ts"
import type { Agreement } from "./agreement.ts"
import type { KeptResult } from "./KeptResult.ts"
import type { ResultText } from "./ResultText.ts"
import type { Body, ServedQuery } from "./ServedQuery.ts"
import type { Follower, SharedQuery } from "./SharedQuery.ts"

/**
 * How a query runs. `shared`: once for all its subscribers. `personal`: for one subscriber, because it asks who the
 * caller is. `withAuthorize`: for one subscriber, in one transaction with the step `authorize`.
 */
type RunMode = "shared" | "personal" | "withAuthorize"

/** What the admission of a subscription tells its subscriber. */
export interface Admission {
  readonly subscription: Subscription
  /** Runs for as long as the user has the permission. */
  readonly follow: (served: ServedQuery, body: Body, authorize: Body | undefined) => Effect.Effect<never>
  /** Called after an outage. Frames omit the subscription until `follow` runs again. */
  readonly postpone: () => void
}

export class Subscription implements Follower {
  readonly id: number
  readonly user: string | undefined
  readonly withPermit: Follower["withPermit"]
  readonly wake: () => void
  /** Opens when there is a `query`, an `authorization` or a `refusal`, or when it is postponed. */
  readonly admitted = Latch.makeUnsafe()
  /** Whether frames omit this subscription, because its admission waits for a store. */
  isPostponed = false
  /** On a server with partitions, the outage detector of its store, once the admission has found that store. */
  watch: PartitionWatch | undefined
  fiber: Fiber.Fiber<unknown, unknown> | undefined
  /**
   * The query that this subscription follows. Not set while `authorization` refuses the subscriber, so that an
   * unauthorized subscriber causes no runs.
   */
  query: SharedQuery | undefined
  /** The step `authorize` of the query, which runs for this subscriber alone. */
  authorization: SharedQuery | undefined
  /** Leaves the current `query`, and follows a query with the given run mode. */
  join: ((way: RunMode) => void) | undefined
  way: RunMode = "shared"
  /**
   * The version of the last result of `query`, if that result was older than the result of `authorization`
   * (`isTooOld`).
   */
  private missedVersion: number | undefined
  refusal: StoreError | undefined
  /** The result that the client has. */
  text: ResultText | undefined
  /** The redacted error whose `details` this client is allowed to see. */
  seesDetailsOf: ResultText | undefined
  /** The status of `text` that the client last received (`Update`). */
  private state: number | undefined
  /** The client must not get a result that is older than this version. */
  minVersion: number | undefined
  /** Whether this is the built-in query by which a browser client follows its mutations (`progressQuery`). */
  isProgress = false
  /** Tells whether the client already has this result text from an earlier stream. */
  isKnown: ((text: ResultText) => boolean) | undefined
  /** Starts the admission of the subscription. `undefined` once it was called. */
  start: (() => void) | undefined
  /** Counts the memory of this subscription. */
  readonly kept: KeptResult
  readonly keep: Follower["keep"]

  constructor(
    id: number,
    { withPermit, user }: Pick<Follower, "user" | "withPermit">,
    wake: () => void,
    kept: KeptResult,
    keep: Follower["keep"]
  ) {
    this.id = id
    this.kept = kept
    this.keep = keep
    this.user = user
    this.withPermit = withPermit
    this.wake = wake
  }

  /** Whether the client was told that `text` holds at the version of its last frame. */
  get isCurrent(): boolean {
    return this.state === 1
  }

  /** Records a new result and status, and returns the update to send, or `undefined` if neither has changed. */
  update(text: ResultText | undefined, state: number): Update | undefined {
    const earlier = this.text
    const isSame = text === undefined || (earlier === undefined ? this.isKnown?.(text) === true : text.equals(earlier))
    this.text = text ?? earlier
    this.kept.setSent(this.text)
    if (isSame && state === this.state) return undefined
    this.state = state
    return isSame ? [this.id, state] : [this.id, state, ...text.patchFrom(earlier)]
  }

  /** Whether the newest result of `authorization` admits the subscriber. That result may be older than the frame. */
  isAuthorized({ results }: Agreement): boolean {
    return this.authorization !== undefined && results.get(this.authorization)?.text?.statusPrefix === valuePrefix
  }

  /**
   * Whether the result of the query is from before the versions at which `authorization` is known to hold. That can
   * happen with a late run, and the subscriber may not have had the permission to that data.
   */
  private isTooOld({ results }: Agreement): boolean {
    if (this.way === "withAuthorize") return false
    return (results.get(this.query!)?.until ?? -1) < results.get(this.authorization!)!.from
  }

  /**
   * Returns how the query must run from now on, if that changes.
   *
   * What `authorize` reads may change during every run of a slow query. Each result would then be too old (`isTooOld`),
   * and the subscriber would never get one. So after two such runs in a row, `authorize` and the query run in one
   * transaction.
   */
  nextWay(agreement: Agreement): RunMode | undefined {
    const { query } = this
    if (query === undefined) return this.isAuthorized(agreement) ? "shared" : undefined
    if (query.readsIdentity) return "personal"
    const result = agreement.results.get(query)
    if (result === undefined || this.way === "withAuthorize" || !this.isAuthorized(agreement)) return undefined
    const before = this.missedVersion
    this.missedVersion = query.isSlow && this.isTooOld(agreement) ? result.until : undefined
    return (this.missedVersion ?? -1) > (before ?? Number.POSITIVE_INFINITY) ? "withAuthorize" : undefined
  }

  /** Whether a `withAuthorize` result has become outdated. The subscription then goes back to the shared query. */
  mayShareAgain({ behind }: Agreement): boolean {
    return this.way === "withAuthorize" && behind.includes(this.query!)
  }

  /**
   * Returns the query whose result the client is allowed to get: `query`, or `authorization` if that has refused it.
   */
  sourceIn(agreement: Agreement): SharedQuery | undefined {
    const { authorization, query } = this
    if (authorization === undefined) return query
    if (!this.isAuthorized(agreement)) return authorization
    return this.isTooOld(agreement) || agreement.behind.includes(authorization) ? undefined : query
  }

  /** Returns the version of an agreement in the store of this query, unless that store has not responded. */
  versionIn({ partitions, version }: Agreement): number | undefined {
    return partitions === undefined ? version : partitions.get(this.watch!)
  }

  /** Returns the update of this query for the frame of an agreement, if the client needs one. */
  updateBy(agreement: Agreement): Update | undefined {
    if (this.query === undefined && this.authorization === undefined) return undefined
    const { behind, results } = agreement
    const version = this.versionIn(agreement)
    if (version === undefined || this.watch?.isDown === true) return this.updateAsOmitted(true)
    const source = this.sourceIn(agreement)
    const result = source && results.get(source)
    const minVersion = (this.minVersion ??= version)
    if (result === undefined) return this.update(undefined, 0)
    const holds = !behind.includes(source!)
    if (!holds && result.until < minVersion) return this.update(undefined, 0)
    this.minVersion = holds ? version : result.until
    const text = result.text === this.seesDetailsOf ? result.text?.details?.text : result.text
    return this.update(text, Number(holds && text !== undefined))
  }

  /**
   * Returns the update for a frame that omits this query's result. That frame may report a write, so the next result
   * must be from the version of a later frame.
   */
  updateAsOmitted(isSilent = this.watch?.isDown === true): Update | undefined {
    this.minVersion = undefined
    return this.update(undefined, isSilent ? storeIsSilent : 0)
  }
}
