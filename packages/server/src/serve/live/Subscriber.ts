/**
 * Makes the frames for the live queries of one client in one store. `LiveQueries.ts` creates a `Subscriber` for each
 * stream, and pulls its frames by `next`.
 *
 * Each query of the client is a `Subscription`. It is first *admitted*: the server checks the user's right and the
 * payload. Then it follows a `SharedQuery`, which runs the query. If the query has a step `authorize`, the subscription
 * follows that step, too, as a query of its own. For each frame, `agreement.ts` finds one version at which all results
 * hold. A run is *late* if it takes too long for the frame, which then goes without it.
 *
 * While the client has not acknowledged earlier frames, its subscriber makes no new ones. So for a slow client it holds
 * only one text for each query, however much the store changes.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import type { StoreShape } from "@weft/domain/extension"
import type { WithPermit } from "@weft/domain/internal"
import { limitExceeded, overloaded, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import {
  type Change,
  type Frame,
  maxLiveQueries,
  type Opening,
  type Update,
  valuePrefix,
  type Wanted
} from "../../protocol/live/liveFrames.ts"
import { isProgressTag } from "../../protocol/live/mutations.ts"
import { textHash } from "../../protocol/live/textHash.ts"
import { Intake } from "../limits/Intake.ts"
import type { Account } from "../limits/Memory.ts"
import type { Agreement } from "./agreement.ts"
import { KeptResult } from "./KeptResult.ts"
import { PartitionVersions } from "./PartitionVersions.ts"
import type { ResultText } from "./ResultText.ts"
import { type Body, failureText, type ServedQuery } from "./ServedQuery.ts"
import type { Follower, Result, SharedQuery } from "./SharedQuery.ts"

/**
 * How a query runs. `shared`: once for all its subscribers. `personal`: for one subscriber, because it asks who the
 * caller is. `withAuthorize`: for one subscriber, in one transaction with the step `authorize`.
 */
type Way = "shared" | "personal" | "withAuthorize"

/** What a subscriber needs of its server and its connection. */
export interface Surroundings {
  readonly user: string | undefined
  readonly withPermit: (label: string) => WithPermit
  /** Returns the account in which the connection's memory counts (`limits/Memory.ts`), or else a new one. */
  readonly accountOf: (onEviction: () => void) => { readonly account: Account; readonly close: () => void }
  /** Runs `follow` in a fiber of its own, for as long as the user has the right. It counts as a call that waits. */
  readonly admit: (
    wanted: Wanted,
    follow: (served: ServedQuery, body: Body, authorize: Body | undefined) => Effect.Effect<never>
  ) => Fiber.Fiber<never, StoreError>
  /**
   * Adds a follower to the query with this key, and creates that query if there is none. With `isPersonal`, the query
   * runs for this subscriber alone.
   */
  readonly join: (follower: Follower, key: string, served: ServedQuery, body: Body, isPersonal: boolean) => SharedQuery
  readonly leave: (follower: Follower, query: SharedQuery) => void
  readonly runJointly: (queries: ReadonlyArray<SharedQuery>) => Effect.Effect<ReadonlyArray<Result> | undefined>
  /** Returns the check of the right to a query, or `undefined` if the user has it for the whole connection. */
  readonly checkOf: (served: ServedQuery) => Effect.Effect<void, StoreError> | undefined
  /**
   * Returns the present version of the store. With `isAfterOthers`, that version includes all commits made through
   * other servers, even if the reads of this one lag.
   */
  readonly present: (minVersion: number, isAfterOthers: boolean) => Effect.Effect<number, StoreError>
  readonly presentIn: (partition: StoreShape) => Surroundings["present"]
}

class Subscription implements Follower {
  readonly id: number
  readonly user: string | undefined
  readonly withPermit: Follower["withPermit"]
  readonly wake: () => void
  /** Opens when there is a `query`, an `authorization` or a `refusal`. */
  readonly admitted = Latch.makeUnsafe()
  fiber: Fiber.Fiber<unknown, unknown> | undefined
  /** The query that it follows. Not set while `authorization` refuses the subscriber, so that it causes no runs. */
  query: SharedQuery | undefined
  /** The step `authorize` of the query, which runs for this subscriber alone. */
  authorization: SharedQuery | undefined
  /** Leaves the present `query`, and follows one that runs in the given way. */
  join: ((way: Way) => void) | undefined
  way: Way = "shared"
  /**
   * The version of the last result of `query`, if that result was too old to be covered by `authorization` (`nextWay`).
   */
  private missedVersion: number | undefined
  refusal: StoreError | undefined
  /** The result that the client has. */
  text: ResultText | undefined
  /** Whether the client was told that `text` holds at the version of its last frame. */
  isCurrent: boolean | undefined
  /** The client must not get a result that is older. */
  minVersion: number | undefined
  /** Whether this is the built-in query by which a page follows its mutations (`progressQuery`). */
  isProgress = false
  /** Tells whether the client has a text from an earlier stream. */
  isKnown: ((text: ResultText) => boolean) | undefined
  /** Starts the admission of the subscription. `undefined` once it was called. */
  start: (() => void) | undefined
  readonly kept: KeptResult
  readonly keep: Follower["keep"]

  constructor(
    id: number,
    { withPermit, user }: Surroundings,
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

  /** Returns what the client must learn, if anything. */
  update(text: ResultText | undefined, isCurrent: boolean): Update | undefined {
    const earlier = this.text
    const isSame = text === undefined || (earlier === undefined ? this.isKnown?.(text) === true : text.equals(earlier))
    this.text = text ?? earlier
    this.kept.setSent(this.text)
    if (isSame && isCurrent === this.isCurrent) return undefined
    this.isCurrent = isCurrent
    return isSame ? [this.id, Number(isCurrent)] : [this.id, Number(isCurrent), ...text.patchFrom(earlier)]
  }

  /** Whether the newest result of `authorization` admits the subscriber. That result may be older than the frame. */
  isAuthorized({ results }: Agreement): boolean {
    return this.authorization !== undefined && results.get(this.authorization)?.text?.statusPrefix === valuePrefix
  }

  /**
   * Whether the result of the query is from before the versions at which `authorization` is known to hold. That can
   * happen with a late run, and the subscriber may not have had the right to that data.
   */
  private isTooOld({ results }: Agreement): boolean {
    if (this.way === "withAuthorize") return false
    return (results.get(this.query!)?.until ?? -1) < results.get(this.authorization!)!.from
  }

  /**
   * Returns how the query must run from now on, if that changes.
   *
   * What `authorize` reads may change during every run of a slow query. Each result would then be too old (`isTooOld`),
   * and the subscriber would never get one. So after two such runs in a row, one transaction runs both.
   */
  nextWay(agreement: Agreement): Way | undefined {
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

  /** Returns the query whose result the client may have, if any. */
  sourceIn(agreement: Agreement): SharedQuery | undefined {
    const { authorization, query } = this
    if (authorization === undefined) return query
    if (!this.isAuthorized(agreement)) return authorization
    return this.isTooOld(agreement) || agreement.behind.includes(authorization) ? undefined : query
  }

  /** Returns the version of an agreement in the store of this query. */
  versionIn({ partitions, version }: Agreement): number | undefined {
    const partition = (this.query ?? this.authorization)?.setting.partition
    return partition === undefined ? version : partitions?.get(partition)
  }

  /** Returns the update of this query for the frame of an agreement, if the client needs one. */
  updateBy(agreement: Agreement): Update | undefined {
    if (this.query === undefined && this.authorization === undefined) return undefined
    const { behind, results } = agreement
    // The query was part of the agreement, so its store has a version.
    const version = this.versionIn(agreement)!
    const source = this.sourceIn(agreement)
    const result = source && results.get(source)
    const minVersion = (this.minVersion ??= version)
    if (result === undefined) return this.update(undefined, false)
    const holds = !behind.includes(source!)
    if (!holds && result.until < minVersion) return this.update(undefined, false)
    this.minVersion = holds ? version : result.until
    return this.update(result.text, holds && result.text !== undefined)
  }
}

/** The bytes that an entry of `answered` takes in memory. */
const reportBytes = 32

export class Subscriber {
  private readonly around: Surroundings
  private readonly subscriptions = new Map<number, Subscription>()
  /** Open if the client may need a frame. */
  private readonly isDue = Latch.makeUnsafe(true)
  private version = -1
  private readonly partitions = new PartitionVersions()
  private readonly clientVersion: number
  /**
   * Whether the next frame must be at the store's present version. Otherwise it could consist of shared results that
   * have not heard of the latest commits yet.
   */
  private needsPresent = false
  /** Whether the client has named writes that another server may have committed (`Surroundings.present`). */
  private isAfterOthers = false
  /** The writes of the client that the next frame reports. */
  private readonly answered: Array<number> = []
  private failure: StoreError | undefined
  private readonly name: string
  private readonly memory: ReturnType<Surroundings["accountOf"]>
  /** How many entries of `answered` are counted in the connection's memory account at the moment. */
  private backlog = 0

  constructor(opening: Opening, around: Surroundings) {
    this.around = around
    this.name = opening.name
    // The account may be evicted in the middle of making a frame. The microtask ends the stream only after that step.
    this.memory = around.accountOf(() => queueMicrotask(() => this.end(evicted(this.memory.account))))
    this.clientVersion = opening.minVersion
    this.change({ ...opening, removed: [] })
  }

  get user(): string | undefined {
    return this.around.user
  }

  private readonly wake = (): void => void this.isDue.openUnsafe()

  /** Reports a write of the client in a frame that has its change. */
  report(call: number): void {
    this.answered.push(call)
    this.catchUp()
  }

  private catchUp(): void {
    this.needsPresent = true
    this.countBacklog()
    this.wake()
  }

  private countBacklog(): void {
    if (this.failure !== undefined) this.answered.length = 0
    this.memory.account.add(reportBytes * (this.answered.length - this.backlog))
    this.backlog = this.answered.length
  }

  private end(failure: StoreError): void {
    this.failure ??= failure
    this.close()
    this.wake()
  }

  /** Idempotent. */
  change({ added, answered, removed }: Omit<Change, "name">): void {
    for (const id of removed) this.remove(id)
    if (this.subscriptions.size + added.length > maxLiveQueries) this.end(tooManyQueries())
    if (this.failure !== undefined) return
    // Add all subscriptions before starting any. Starting one can wake this subscriber, and the frame that then begins
    // must cover the whole change.
    const news = added.flatMap((wanted) => (this.subscriptions.has(wanted.id) ? [] : [this.add(wanted)]))
    this.answered.push(...answered)
    this.isAfterOthers ||= answered.length > 0
    this.needsPresent ||= added.length + answered.length > 0
    for (const { start } of news.slice(0, startsPerIteration)) start?.()
    if (this.needsPresent) this.catchUp()
  }

  close(): void {
    this.failure ??= unavailable("The stream of live queries has ended")
    for (const id of this.subscriptions.keys()) this.remove(id)
    this.countBacklog()
    this.memory.close()
  }

  private remove(id: number): void {
    const subscription = this.subscriptions.get(id)
    if (subscription === undefined) return
    this.subscriptions.delete(id)
    this.leave(subscription)
    subscription.kept.release()
    subscription.fiber?.interruptUnsafe()
    subscription.admitted.openUnsafe()
  }

  private leave(subscription: Subscription): void {
    const { authorization } = subscription
    subscription.authorization = undefined
    subscription.kept.drop(authorization)
    this.leaveQuery(subscription)
    if (authorization !== undefined) this.around.leave(subscription, authorization)
  }

  private leaveQuery(subscription: Subscription): void {
    const { query } = subscription
    subscription.query = undefined
    subscription.kept.drop(query)
    if (query !== undefined) this.around.leave(subscription, query)
  }

  /** Adds a subscription. It does nothing until its `start` is called. */
  private add(wanted: Wanted): Subscription {
    const { account } = this.memory
    const kept = new KeptResult(account, wanted)
    const keep = (query: SharedQuery) => {
      const refusal = kept.setNewest(query)
      if (refusal !== undefined) this.refuse(subscription, refusal)
    }
    const subscription = new Subscription(wanted.id, this.around, this.wake, kept, keep)
    subscription.isProgress = isProgressTag(wanted.tag)
    if (wanted.has !== undefined) subscription.isKnown = ({ text }) => textHash(this.name, text) === wanted.has
    this.subscriptions.set(wanted.id, subscription)
    const isWanted = () => this.subscriptions.get(wanted.id) === subscription
    const follow = (served: ServedQuery, body: Body, authorize: Body | undefined) => {
      const key = JSON.stringify([wanted.tag, wanted.payload])
      if (!isWanted()) return Effect.never
      subscription.join = (way) => {
        const run = way === "withAuthorize" ? ifAuthorized(authorize!, body) : body
        this.leaveQuery(subscription)
        subscription.way = way
        if (isWanted())
          subscription.query = this.around.join(subscription, `${way} ${key}`, served, run, way !== "shared")
        if (subscription.query !== undefined) keep(subscription.query)
      }
      if (authorize === undefined) subscription.join("shared")
      else
        subscription.authorization = this.around.join(
          subscription,
          `authorize ${key}`,
          served.authorization!,
          authorize,
          true
        )
      return Effect.andThen(subscription.admitted.open, Effect.never)
    }
    subscription.start = () => {
      subscription.start = undefined
      if (!isWanted() || account.isClosed) return
      subscription.fiber = this.around.admit(wanted, follow)
      subscription.fiber.addObserver((exit) => {
        if (!isWanted()) return
        const error = Option.getOrUndefined(Exit.findErrorOption(exit)) as StoreError | undefined // see `admit`
        this.refuse(subscription, error ?? unavailable("The server has interrupted a live query"))
      })
    }
    return subscription
  }

  /**
   * Ends one subscription with an error, which the next frame brings. An outage ends the whole stream instead, so that
   * the client tries again, perhaps at another server.
   */
  private refuse(subscription: Subscription, error: StoreError): void {
    if (error.reason._tag === "Unavailable" || error.reason._tag === "Closed") return this.end(error)
    if (subscription.refusal !== undefined || this.subscriptions.get(subscription.id) !== subscription) return
    subscription.refusal = error
    this.leave(subscription)
    subscription.admitted.openUnsafe()
    this.wake()
  }

  /**
   * Makes frames, and offers each to `push`, which sends it directly if it can. Returns the first one that `push`
   * declines.
   */
  next(push: (frame: Frame) => boolean): Effect.Effect<Frame, StoreError> {
    return Effect.gen({ self: this }, function* () {
      while (true) {
        yield* this.isDue.await
        const frame = yield* this.frame()
        if (frame[1].length + frame[2].length > 0 && !push(frame)) return frame
      }
    })
  }

  /**
   * Makes the next frame: admits new queries, finds a version for all results, checks the rights once more, and returns
   * what has changed for the client.
   */
  private *frame(): Effect.fn.Return<Frame, StoreError> {
    let calls: ReadonlyArray<number> = []
    while (true) {
      this.isDue.closeUnsafe()
      calls = calls.concat(this.answered.splice(0))
      const subscriptions = [...this.subscriptions.values()]
      if (this.needsPresent) yield* this.readPresent()
      if (subscriptions.some(({ start }) => start !== undefined)) yield* startInPortions(subscriptions)
      for (const { admitted } of subscriptions) if (!admitted.isOpen()) yield* admitted.await
      const agreement = yield* this.partitions.agree(queriesOf(subscriptions), this.version, this.around)
      this.version = agreement.version
      if (agreement.isOutdated) this.wake()
      if (joinAsNeeded(subscriptions, agreement)) continue
      for (const check of this.checksOf(subscriptions, agreement)) yield* check
      if (this.failure !== undefined) return yield* this.failure
      withholdOlderResults(subscriptions, agreement, calls.length > 0)
      const updates: Array<Update> = []
      for (const subscription of subscriptions) {
        const { authorization, id, refusal } = subscription
        if (authorization !== undefined && !subscription.isAuthorized(agreement)) this.leaveQuery(subscription)
        if (refusal !== undefined) this.remove(id)
        const update =
          refusal === undefined ? subscription.updateBy(agreement) : [id, 1, (yield* failureText(refusal)).text]
        if (update !== undefined) updates.push(update)
        if (subscription.mayShareAgain(agreement)) {
          subscription.join!("shared")
          this.wake()
        }
      }
      this.countBacklog()
      return [agreement.version, updates, calls]
    }
  }

  private readPresent(): Effect.Effect<void, StoreError> {
    const present = this.around.present(this.clientVersion, this.isAfterOthers)
    this.partitions.needPresent(this.isAfterOthers)
    this.needsPresent = this.isAfterOthers = false
    return Effect.map(present, (version) => void (this.version = Math.max(this.version, version)))
  }

  /**
   * Returns the checks of the rights for all results that have changed. They run after the queries, because the commit
   * that has changed a result may also have taken the user's right.
   */
  private checksOf(
    subscriptions: ReadonlyArray<Subscription>,
    agreement: Agreement
  ): ReadonlyArray<Effect.Effect<void>> {
    const checks: Array<Effect.Effect<void>> = []
    for (const subscription of subscriptions) {
      const query = subscription.sourceIn(agreement)
      const check =
        query && agreement.results.get(query)?.text !== subscription.text
          ? this.around.checkOf(query.served)
          : undefined
      if (check !== undefined)
        checks.push(Effect.catch(check, (error) => Effect.sync(() => this.refuse(subscription, error))))
    }
    return checks.length > 1 ? [Effect.all(checks, { concurrency: "unbounded", discard: true })] : checks
  }
}

/**
 * Runs `body` only if `authorize` succeeds. Otherwise the query has no result, as if it waited, and the subscriber gets
 * the error from its separate `authorization` query.
 */
const ifAuthorized = (authorize: Body, { partition, run: body }: Body): Body => ({
  partition,
  run: Effect.flatMap(authorize.run, (outcome) =>
    Exit.isSuccess(outcome) && Option.isSome(outcome.value) ? body : Effect.succeed(Exit.succeed(Option.none()))
  )
})

/** Moves each subscription to the way in which it must run next (`nextWay`). Returns whether any has moved. */
const joinAsNeeded = (subscriptions: ReadonlyArray<Subscription>, agreement: Agreement): boolean => {
  let hasJoined = false
  for (const subscription of subscriptions) {
    const way = subscription.nextWay(agreement)
    if (way !== undefined) subscription.join!(way)
    hasJoined ||= way !== undefined
  }
  return hasJoined
}

const startsPerIteration = 32

/** One message may add thousands of queries. Starting them all at once would block the server for a second. */
function* startInPortions(subscriptions: ReadonlyArray<Subscription>): Effect.fn.Return<void> {
  const intake = yield* Intake
  const waiting = subscriptions.filter(({ start }) => start !== undefined)
  while (waiting.length > 0) {
    const leave = intake && (yield* intake)
    for (const subscription of waiting.splice(0, startsPerIteration)) {
      subscription.start?.()
      void (subscription.query ?? subscription.authorization)?.refresh()
    }
    leave?.()
  }
}

/**
 * When a frame tells the page that a mutation has ended, the page drops its optimistic update. A late run that began
 * before the mutation may still be going, and its result would then undo the edit on the page. So from such a frame on,
 * a client that has a result of a query gets no other one that is older than this frame.
 */
const withholdOlderResults = (
  subscriptions: ReadonlyArray<Subscription>,
  agreement: Agreement,
  reportsCalls: boolean
): void => {
  const progress = subscriptions.find(({ isProgress }) => isProgress)
  if (progress === undefined) return
  if (!reportsCalls && progress.isCurrent && agreement.results.get(progress.query!)?.text?.equals(progress.text)) return
  for (const subscription of subscriptions)
    if (subscription.text !== undefined || subscription.isKnown !== undefined)
      subscription.minVersion = subscription.versionIn(agreement)
}

const queriesOf = (subscriptions: ReadonlyArray<Subscription>): ReadonlySet<SharedQuery> => {
  const queries = new Set<SharedQuery>()
  for (const { authorization, query } of subscriptions) {
    if (authorization !== undefined) queries.add(authorization)
    if (query !== undefined) queries.add(query)
  }
  return queries
}

/** The error of a subscriber that was closed to free memory. The client then opens its stream again. */
const evicted = ({ memory }: Account): StoreError =>
  overloaded(
    "The live queries of all clients take too much memory (maxClientBytes), and this client had the most. Its stream has ended. Follow fewer queries, or raise maxClientBytes",
    { limit: "maxClientBytes", max: memory.limits.maxClientBytes }
  )

const tooManyQueries = (): StoreError =>
  limitExceeded(
    `A client may have ${maxLiveQueries} live queries in a store (maxLiveQueries). All of them have ended. Follow fewer at once`,
    { limit: "maxLiveQueries", max: maxLiveQueries, actual: maxLiveQueries + 1 }
  )
