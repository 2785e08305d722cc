/**
 * The live queries of one client in one store. While the client owes an acknowledgement, its reader makes no
 * frames. It then holds one text for each query, however much the store changes.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import type { InTurn } from "@weft/domain/internal"
import { limitExceeded, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import {
  type Change,
  type Frame,
  maxLiveQueries,
  type Opening,
  type Update,
  type Wanted
} from "../../protocol/liveFrames.ts"
import { agree, type Agreement } from "./agreement.ts"
import type { Backlogs, Holder } from "./Backlogs.ts"
import type { ResultText } from "./ResultText.ts"
import { failureText, type Outcome, type ServedQuery } from "./ServedQuery.ts"
import type { Follower, Result, SharedQuery } from "./SharedQuery.ts"

type Body = Effect.Effect<Outcome, StoreError, any>

/** What a reader needs of its server and its connection. */
export interface Surroundings {
  readonly user: string | undefined
  readonly inTurn: (label: string) => InTurn
  readonly backlogs: Backlogs
  /** Runs `follow` in a fiber of its own, for as long as the user has the right. It counts as a call that waits. */
  readonly admit: (
    wanted: Wanted,
    follow: (served: ServedQuery, body: Body) => Effect.Effect<never>
  ) => Fiber.Fiber<never, StoreError>
  /** Returns the query with a key. `isPersonal`: it is to run for this reader alone. */
  readonly join: (follower: Follower, key: string, served: ServedQuery, body: Body, isPersonal: boolean) => SharedQuery
  readonly leave: (follower: Follower, query: SharedQuery) => void
  readonly runJointly: (queries: ReadonlyArray<SharedQuery>) => Effect.Effect<ReadonlyArray<Result> | undefined>
  /** Returns the check of the right to a query, or `undefined` if the user has it for the whole connection. */
  readonly checkOf: (served: ServedQuery) => Effect.Effect<void, StoreError> | undefined
  /** Returns the present version of the store. `isAfterOthers`: with the commits of other servers, even if reads lag. */
  readonly present: (minVersion: number, isAfterOthers: boolean) => Effect.Effect<number, StoreError>
}

class Subscription implements Follower {
  readonly id: number
  readonly user: string | undefined
  readonly inTurn: Follower["inTurn"]
  readonly wake: () => void
  /** Opens when there is a `query` or a `refusal`. */
  readonly admitted = Latch.makeUnsafe()
  fiber: Fiber.Fiber<unknown, unknown> | undefined
  query: SharedQuery | undefined
  /** Replaces `query` by one that runs for this reader alone. */
  runAlone: (() => void) | undefined
  refusal: StoreError | undefined
  /** What the client has, and whether it takes that for the result at the version of its last frame. */
  text: ResultText | undefined
  isCurrent: boolean | undefined
  /** The client must not get a result that is older. */
  minVersion: number | undefined

  constructor(id: number, { inTurn, user }: Surroundings, wake: () => void) {
    this.id = id
    this.user = user
    this.inTurn = inTurn
    this.wake = wake
  }

  /** Returns what the client must learn, if anything. */
  update(text: ResultText | undefined, isCurrent: boolean): Update | undefined {
    const earlier = this.text
    const isSame = text === undefined || text.equals(earlier)
    if (isSame && isCurrent === this.isCurrent) return undefined
    this.text = text ?? earlier
    this.isCurrent = isCurrent
    return isSame ? [this.id, Number(isCurrent)] : [this.id, Number(isCurrent), ...text.patchFrom(earlier)]
  }

  updateBy({ behind, results, version }: Agreement): Update | undefined {
    const result = results.get(this.query!)
    const minVersion = (this.minVersion ??= version)
    if (result === undefined) return this.update(undefined, false)
    const holds = !behind.includes(this.query!)
    if (!holds && result.until < minVersion) return this.update(undefined, false)
    this.minVersion = holds ? version : result.until
    return this.update(result.text, holds && result.text !== undefined)
  }
}

export class Reader implements Holder {
  readonly #around: Surroundings
  readonly #subscriptions = new Map<number, Subscription>()
  /** Open if the client may need a frame. */
  readonly #isDue = Latch.makeUnsafe(true)
  #version = -1
  readonly #clientVersion: number
  /** Whether the next frame must be at the store's present version. A shared result may not have heard of a commit yet. */
  #needsPresent = false
  #isAfterOthers = false
  /** The writes of the client that the next frame reports. */
  readonly #answered: Array<number> = []
  #failure: StoreError | undefined
  /** The refused queries that the client has not heard of. */
  #refusals = 0
  /** What `Backlogs` knows. */
  #backlog = 0

  constructor(opening: Opening, around: Surroundings) {
    this.#around = around
    this.#clientVersion = opening.minVersion
    this.change({ ...opening, removed: [] })
  }

  get user(): string | undefined {
    return this.#around.user
  }

  readonly #wake = (): void => void this.#isDue.openUnsafe()

  /** Reports a write of the client in a frame that has its change. */
  report(call: number): void {
    this.#answered.push(call)
    this.#catchUp()
  }

  #catchUp(): void {
    this.#needsPresent = true
    this.#countBacklog()
    this.#wake()
  }

  #countBacklog(): void {
    if (this.#failure !== undefined) this.#answered.length = 0
    const items = this.#refusals + this.#answered.length
    if (items !== this.#backlog) this.#around.backlogs.set(this, (this.#backlog = items))
  }

  /** The client then opens its stream again. */
  endForBacklog(): void {
    this.#end(unavailable("The client reads no live queries"))
  }

  #end(failure: StoreError): void {
    this.#failure ??= failure
    this.close()
    this.#wake()
  }

  /** Idempotent. */
  change({ added, answered, removed }: Omit<Change, "name">): void {
    for (const id of removed) this.#remove(id)
    if (this.#subscriptions.size + added.length > maxLiveQueries) this.#end(tooManyQueries())
    if (this.#failure !== undefined) return
    // One frame must answer the whole change, and a frame can begin as soon as anything wakes this reader.
    const starts = added.flatMap((wanted) => (this.#subscriptions.has(wanted.id) ? [] : [this.#add(wanted)]))
    this.#answered.push(...answered)
    this.#isAfterOthers ||= answered.length > 0
    this.#needsPresent ||= added.length + answered.length > 0
    for (const start of starts) start()
    if (this.#needsPresent) this.#catchUp()
  }

  close(): void {
    this.#failure ??= unavailable("The stream of live queries has ended")
    for (const id of this.#subscriptions.keys()) this.#remove(id)
    this.#countBacklog()
  }

  #remove(id: number): void {
    const subscription = this.#subscriptions.get(id)
    if (subscription === undefined) return
    this.#subscriptions.delete(id)
    if (subscription.refusal !== undefined) this.#refusals--
    this.#leave(subscription)
    subscription.fiber?.interruptUnsafe()
    subscription.admitted.openUnsafe()
  }

  #leave(subscription: Subscription): void {
    const { query } = subscription
    subscription.query = undefined
    if (query !== undefined) this.#around.leave(subscription, query)
  }

  /** Returns the function that starts the subscription. */
  #add(wanted: Wanted): () => void {
    const subscription = new Subscription(wanted.id, this.#around, this.#wake)
    this.#subscriptions.set(wanted.id, subscription)
    const isWanted = () => this.#subscriptions.get(wanted.id) === subscription
    const follow = (served: ServedQuery, body: Body) => {
      const key = JSON.stringify([wanted.tag, wanted.payload])
      const join = (isPersonal: boolean) => this.#around.join(subscription, key, served, body, isPersonal)
      if (!isWanted()) return Effect.never
      subscription.query = join(false)
      subscription.runAlone = () => {
        this.#leave(subscription)
        subscription.query = join(true)
      }
      return Effect.andThen(subscription.admitted.open, Effect.never)
    }
    return () => {
      if (!isWanted()) return
      subscription.fiber = this.#around.admit(wanted, follow)
      subscription.fiber.addObserver((exit) => {
        if (!isWanted()) return
        const error = Option.getOrUndefined(Exit.findErrorOption(exit)) as StoreError | undefined // see `admit`
        this.#refuse(subscription, error ?? unavailable("The server has interrupted a live query"))
      })
    }
  }

  /** An outage ends the stream instead, so that the client tries again, perhaps at another server. */
  #refuse(subscription: Subscription, error: StoreError): void {
    if (error.reason._tag === "Unavailable" || error.reason._tag === "Closed") return this.#end(error)
    if (subscription.refusal !== undefined || this.#subscriptions.get(subscription.id) !== subscription) return
    subscription.refusal = error
    this.#refusals++
    this.#leave(subscription)
    subscription.admitted.openUnsafe()
    this.#countBacklog()
    this.#wake()
  }

  /** Waits for frames, and returns the first one that `push` does not take. */
  next(push: (frame: Frame) => boolean): Effect.Effect<Frame, StoreError> {
    return Effect.gen({ self: this }, function* () {
      while (true) {
        yield* this.#isDue.await
        const frame = yield* this.#frame()
        if (frame[1].length + frame[2].length > 0 && !push(frame)) return frame
      }
    })
  }

  *#frame(): Effect.fn.Return<Frame, StoreError> {
    let calls: ReadonlyArray<number> = []
    while (true) {
      this.#isDue.closeUnsafe()
      calls = calls.concat(this.#answered.splice(0))
      const subscriptions = [...this.#subscriptions.values()]
      if (this.#needsPresent) yield* this.#readPresent()
      for (const { admitted } of subscriptions) if (!admitted.isOpen()) yield* admitted.await
      const agreement = yield* agree(queriesOf(subscriptions), this.#version, this.#around.runJointly)
      this.#version = agreement.version
      if (agreement.isOutdated) this.#wake()
      const alone = subscriptions.filter(({ query }) => query?.readsIdentity === true)
      for (const subscription of alone) subscription.runAlone!()
      if (alone.length > 0) continue
      for (const check of this.#checksOf(subscriptions, agreement)) yield* check
      if (this.#failure !== undefined) return yield* this.#failure
      const updates: Array<Update> = []
      for (const subscription of subscriptions) {
        const { id, query, refusal } = subscription
        if (refusal !== undefined) this.#remove(id)
        const update =
          refusal === undefined
            ? query && subscription.updateBy(agreement)
            : [id, 1, (yield* failureText(refusal)).text]
        if (update !== undefined) updates.push(update)
      }
      this.#countBacklog()
      return [agreement.version, updates, calls]
    }
  }

  #readPresent(): Effect.Effect<void, StoreError> {
    const present = this.#around.present(this.#clientVersion, this.#isAfterOthers)
    this.#needsPresent = this.#isAfterOthers = false
    return Effect.map(present, (version) => void (this.#version = Math.max(this.#version, version)))
  }

  /** The user may have lost a right with the commit that has changed a result. So the check follows the run. */
  #checksOf(subscriptions: ReadonlyArray<Subscription>, { results }: Agreement): ReadonlyArray<Effect.Effect<void>> {
    const checks: Array<Effect.Effect<void>> = []
    for (const subscription of subscriptions) {
      const { query, text } = subscription
      const check = query && results.get(query)?.text !== text ? this.#around.checkOf(query.served) : undefined
      if (check !== undefined)
        checks.push(Effect.catch(check, (error) => Effect.sync(() => this.#refuse(subscription, error))))
    }
    return checks.length > 1 ? [Effect.all(checks, { concurrency: "unbounded", discard: true })] : checks
  }
}

const queriesOf = (subscriptions: ReadonlyArray<Subscription>): ReadonlySet<SharedQuery> => {
  const queries = new Set<SharedQuery>()
  for (const { query } of subscriptions) if (query !== undefined) queries.add(query)
  return queries
}

const tooManyQueries = (): StoreError =>
  limitExceeded(
    `A client may have ${maxLiveQueries} live queries in a store (maxLiveQueries). All of them have ended. Follow fewer at once`,
    { limit: "maxLiveQueries", max: maxLiveQueries, actual: maxLiveQueries + 1 }
  )
