/**
 * The live queries of a client in one store, and the stream that brings their results (`protocol/live/liveFrames.ts`).
 *
 * The feed opens one stream, and tells the server of added and removed queries by `change` calls. Each frame of the
 * stream has patches for the results that have changed. It also names the client's own writes that these results
 * include: such a write has *arrived* (`PendingWrite`), that is, it is visible.
 *
 * While the client can't tell which of its mutations a frame includes (`SentMutations.ts`), it *holds back* that frame,
 * and the snapshot keeps the earlier results. If the reason is that the partition of the mutations is down, the queries
 * of other partitions continue, because they include no mutation.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Stream from "effect/Stream"
import { hasCode } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import {
  applyPatch,
  type Change,
  type Frame,
  liveTag,
  maxHoldMillis,
  type Opening,
  storeIsSilent,
  valuePrefix
} from "../../protocol/live/liveFrames.ts"
import { textHash } from "../../protocol/live/textHash.ts"
import { randomName } from "../calls/CallIds.ts"
import type { Client } from "../calls/calls.ts"
import type { EncodedQuery, QueryResult } from "./LiveTypes.ts"
import { type SentMutation, SentMutations } from "./SentMutations.ts"

/**
 * Returns what a query shows after a new result. After a deploy, the query may no longer match the server, and fail
 * with `Outdated`. That must not blank the page, so the query keeps its last result, marked as not current.
 */
const resultAfter = (
  before: QueryResult | undefined,
  exit: QueryResult["exit"],
  isCurrent: boolean,
  text = valuePrefix
): QueryResult => {
  if (Exit.isSuccess(exit) || !hasCode(Cause.squash(exit.cause), "Outdated")) return { exit, isCurrent }
  const keeps = before !== undefined && Exit.isSuccess(before.exit) && !isApplicationError(text)
  return { exit: keeps ? before.exit : exit, isCurrent: isCurrent && !keeps, mismatch: exit }
}

/**
 * Whether the encoded result is an error of the application. If the client can't decode such an error, it still drops
 * the last result, because the error may say that the user may no longer see that data.
 */
const isApplicationError = (text: string): boolean =>
  !text.startsWith(valuePrefix) && JSON.parse(text.slice(1))?.reason?.code !== "Outdated"

/** One query of the feed. `id` names it in frames, and `shown` is its latest result. */
export interface Entry {
  id: number
  readonly query: EncodedQuery
  subscribers: number
  /**
   * Whether this query has been registered with the server, for the present stream. The message may still be on its
   * way.
   */
  isRegistered: boolean
  /** The last result as JSON text. The server's next patch applies to this. */
  text: string
  shown: QueryResult | undefined
  /** Whether the server has said that this query's store does not respond (`storeIsSilent`). */
  isSilent?: boolean | undefined
  /** Its result in the last frame that the client has held back. */
  heldExit?: QueryResult["exit"] | undefined
}

/**
 * Returns the result that a query shows once frames are no longer held back. A result from a held-back frame may lack
 * mutations that have ended since, and showing it would undo them in the UI. So if that result is marked as not
 * current, the client keeps the earlier result (`before`). The UI still shows the optimistic updates of these mutations
 * on top of that earlier result.
 */
const resultAfterHold = ({ heldExit, shown }: Entry, before: QueryResult | undefined): QueryResult | undefined =>
  shown?.isCurrent === false && shown.exit === heldExit && Exit.isSuccess(heldExit) && before?.exit._tag === "Success"
    ? { ...shown, exit: before.exit }
    : shown

/**
 * A write of this client that waits until the snapshot includes its change (read-your-writes). A new stream of results
 * also uses a `PendingWrite`, to wait until the snapshot has all earlier commits.
 */
export class PendingWrite {
  readonly number: number
  /** Ends the optimistic update of a mutation. `undefined` for other calls. */
  readonly onArrival: (() => void) | undefined
  /** Opens after the listeners have been notified of the snapshot with the change. */
  readonly arrived = Latch.makeUnsafe()
  hasResponse = false
  /**
   * The stream on which the server will report this write, because it was named in the write's header or in a `change`.
   */
  registeredOn: string | undefined

  constructor(number: number, onArrival: (() => void) | undefined) {
    this.number = number
    this.onArrival = onArrival
  }

  /**
   * Called when the write has failed. A server reports only successful writes unasked, because the client may retry the
   * others. So the client must now register this write with a `change` call.
   */
  noteRefusal(): void {
    this.registeredOn = undefined
  }
}

/** What a feed needs of the `LiveQueries` that owns it. */
export interface Owner extends Pick<Client, "ask" | "fork" | "listen" | "signatures"> {
  /** Makes a new snapshot, in which these calls have arrived. */
  readonly publish: (arrived: ReadonlyArray<PendingWrite>) => void
}

export class LiveFeed {
  /** By the keys of their queries. */
  readonly entries = new Map<string, Entry>()
  /** The name of the present stream. */
  name = ""
  /**
   * `opening`: the first stream has not sent a frame yet. `broken`: the stream was lost, and the one that replaces it
   * has not sent a frame yet.
   */
  state: "closed" | "opening" | "open" | "broken" = "closed"
  private readonly mutations: SentMutations<PendingWrite>
  private readonly tag: string
  private readonly owner: Owner
  private readonly byId = new Map<number, Entry>()
  private readonly calls = new Map<number, PendingWrite>()
  /** The calls that have arrived in frames that the snapshot does not have yet. */
  private arrived: ReadonlyArray<PendingWrite> = []
  private removed: Array<number> = []
  private fiber: Fiber.Fiber<unknown, unknown> | undefined
  private nextId = 0
  private nextCall = 0
  private version = -1
  private isScheduled = false
  /**
   * The name of the stream for which a `change` call is in flight. Only one may be, because two could overtake each
   * other.
   */
  private changing: string | undefined

  constructor(store: string, owner: Owner) {
    this.tag = liveTag(store)
    this.owner = owner
    this.mutations = new SentMutations(store, this, owner.fork)
  }

  /**
   * Whether the feed has queries of the application. The internal query of `SentMutations` does not count, because it
   * is only needed while there are other queries.
   */
  get hasQueries(): boolean {
    return this.entries.size > (this.entries.has(this.mutations.key) ? 1 : 0)
  }

  /**
   * Adds this feed's results to `results`, for the next snapshot. `earlier` are the results of the last snapshot, which
   * are kept while a frame is held back. A result is marked as not current unless the client knows which mutations it
   * includes.
   */
  addResults(results: Map<string, QueryResult>, earlier: ReadonlyMap<string, QueryResult>): void {
    const { isKnown } = this.mutations
    for (const [key, entry] of this.entries) {
      const isHeld = entry.isSilent === true ? isKnown === "soon" : this.holdsBack
      if (isHeld) entry.heldExit = entry.shown?.exit
      const shown = isHeld ? earlier.get(key) : resultAfterHold(entry, earlier.get(key))
      const isInDoubt = isKnown === "no" || entry.isSilent === true
      if (shown !== undefined) results.set(key, isInDoubt ? { ...shown, isCurrent: false } : shown)
    }
  }

  private get holdsBack(): boolean {
    return this.mutations.isKnown === "soon" && this.entries.get(this.mutations.key)?.isSilent !== true
  }

  subscribe(query: EncodedQuery): () => void {
    const known = this.entries.get(query.key)
    const entry = known ?? { id: this.nextId++, query, subscribers: 0, isRegistered: false, text: "", shown: undefined }
    // The server does not run a query again once it has refused it, but the user may have the permission by now. So a
    // new subscriber of a failed query asks for it anew, under a new id.
    if (entry.shown !== undefined && Exit.isFailure(entry.shown.exit)) {
      this.drop(entry)
      entry.id = this.nextId++
      entry.isRegistered = false
      entry.shown = { exit: entry.shown.exit, isCurrent: false }
    }
    this.entries.set(query.key, entry)
    this.byId.set(entry.id, entry)
    entry.subscribers++
    this.schedule()
    let isSubscribed = true
    return () => {
      if (isSubscribed) entry.subscribers--
      isSubscribed = false
      this.schedule()
    }
  }

  // Begins to track a write.
  begin(onArrival?: () => void): PendingWrite {
    const call = new PendingWrite(this.nextCall++, onArrival)
    this.calls.set(call.number, call)
    return call
  }

  /** Called each time that a copy of a mutation is sent. Does nothing if the mutation has arrived already. */
  sent(call: PendingWrite, mutation: SentMutation): void {
    if (this.calls.has(call.number)) this.mutations.add(call, mutation)
  }

  recordResponse(call: PendingWrite): void {
    call.hasResponse = true
    if (call.registeredOn !== this.name || this.state !== "open") this.schedule()
  }

  /** Removes a call whose caller no longer waits for it. */
  end(call: PendingWrite): void {
    if (this.forget(call)) this.publish([call])
  }

  /** Removes a call. Returns whether a frame was held back because of it. */
  private forget(call: PendingWrite): boolean {
    this.calls.delete(call.number)
    return this.mutations.remove(call)
  }

  private publish(calls: ReadonlyArray<PendingWrite>): void {
    const all = this.arrived.concat(calls)
    const isHeld = this.holdsBack
    this.arrived = isHeld ? all : []
    this.owner.publish(isHeld ? [] : all)
  }

  /**
   * Called when no frame has reported a call in time. The results may lack its change, so this marks them all as not
   * current, and opens a new stream.
   */
  giveUp(call: PendingWrite): void {
    for (const entry of this.entries.values()) entry.shown &&= { ...entry.shown, isCurrent: false }
    this.forget(call)
    this.mutations.forgetFrame()
    this.restart()
    this.publish([call])
  }

  /** Opens the stream again, if an error has closed it. */
  reopen(): void {
    this.schedule()
  }

  /** Fails all queries, until `reopen`. */
  deny(error: StoreError): void {
    if (this.state === "closed") return
    this.stop()
    this.fail(error, false)
  }

  close(error: StoreError): void {
    this.stop()
    this.fail(error, false)
    this.entries.clear()
  }

  /**
   * Schedules `flush` in a microtask, so that all subscriptions and completed calls until then go to the server in one
   * call.
   */
  private schedule(): void {
    if (this.isScheduled) return
    this.isScheduled = true
    queueMicrotask(() => {
      this.isScheduled = false
      this.flush()
    })
  }

  private flush(): void {
    const unused = [...this.entries.values()].filter(({ subscribers }) => subscribers === 0)
    for (const entry of unused) this.drop(entry)
    if (!this.hasQueries) {
      this.mutations.forgetFrame()
      this.stop()
      const calls = this.takeCompleted()
      if (unused.length + calls.length > 0) this.publish(calls)
      return
    }
    if (this.state === "closed") this.start()
    else if (this.state === "open" && this.changing !== this.name) this.change()
    if (unused.length > 0) this.publish([])
  }

  private drop({ id, isRegistered, query }: Entry): void {
    this.entries.delete(query.key)
    this.byId.delete(id)
    if (isRegistered) this.removed.push(id)
  }

  private takeCompleted(): ReadonlyArray<PendingWrite> {
    const calls = [...this.calls.values()].filter(({ hasResponse }) => hasResponse)
    for (const call of calls) this.forget(call)
    return calls
  }

  /**
   * Returns the queries and the completed calls that the server does not know for the present stream, and marks them as
   * registered.
   */
  private takeUnregistered(): Omit<Change, "removed"> {
    const { name } = this
    const entries = [...this.entries.values()].filter(({ isRegistered }) => !isRegistered)
    const calls = [...this.calls.values()].filter(
      ({ hasResponse, registeredOn }) => hasResponse && registeredOn !== name
    )
    for (const entry of entries) entry.isRegistered = true
    for (const call of calls) call.registeredOn = name
    const tagsWithSignature = new Set<string>()
    const added = entries.map(({ id, query, text }) => {
      const { payload, tag } = query["~request"]
      const signature = tagsWithSignature.has(tag) ? undefined : this.owner.signatures.textFor(tag)
      tagsWithSignature.add(tag)
      return {
        id,
        tag,
        payload,
        ...(signature !== undefined && { signature }),
        ...(text !== "" && { has: textHash(name, text) })
      }
    })
    return { name, added, answered: calls.map(({ number }) => number) }
  }

  private change(): void {
    const change: Change = { ...this.takeUnregistered(), removed: this.removed.splice(0) }
    if (change.added.length + change.answered.length + change.removed.length === 0) return
    this.changing = change.name
    const asked = Effect.exit(this.owner.ask(`${this.tag}.change`, change))
    this.owner.fork(
      Effect.map(asked, (exit) => {
        if (change.name !== this.name || this.state === "closed") return
        this.changing = undefined
        if (Exit.isSuccess(exit) && exit.value === true) this.schedule()
        else this.restart()
      })
    )
  }

  /** Gives the stream a new name, and returns the payload that opens it. Called for each attempt to open it. */
  private readonly opening = (): Opening => {
    const wasOpen = this.state === "open"
    if (this.name !== "") this.state = "broken"
    this.name = randomName()
    this.removed = []
    for (const entry of this.entries.values()) entry.isRegistered = false
    if (wasOpen) queueMicrotask(() => this.publish([]))
    return { ...this.takeUnregistered(), minVersion: this.version }
  }

  private start(): void {
    this.state = "opening"
    const frames = this.owner.listen(`${this.tag}.open`, this.opening, undefined, (opening) => opening)
    const received = Stream.runForEach(frames, (frame) => Effect.sync(() => this.receive(frame as Frame)))
    const run: Effect.Effect<void> = Effect.catch(received, (error) =>
      this.fail(error) ? Effect.delay(run, maxHoldMillis) : Effect.void
    )
    this.fiber = this.owner.fork(run)
  }

  private stop(): void {
    this.state = "closed"
    this.name = ""
    this.fiber?.interruptUnsafe()
  }

  private restart(): void {
    this.stop()
    this.schedule()
  }

  private receive([version, updates, numbers]: Frame): void {
    if (this.state === "closed") return
    if (this.state !== "open") this.schedule()
    this.state = "open"
    if (version >= 0) this.version = version
    for (const [id, state, ...patch] of updates) {
      const entry = this.byId.get(Number(id))
      if (entry === undefined) continue
      const text = patch.length === 0 ? entry.text : applyPatch(entry.text, patch)
      const exit =
        text === entry.text
          ? (entry.shown?.mismatch ?? entry.shown?.exit)
          : entry.query["~request"].decode(text, entry.shown?.exit)
      entry.text = text
      entry.isSilent = state === storeIsSilent
      entry.shown = exit && resultAfter(entry.shown, exit, state === 1, text)
    }
    const included = this.mutations.compare(this.entries.get(this.mutations.key)?.shown)
    const calls = numbers.flatMap((number) => this.calls.get(number) ?? []).concat(included)
    for (const call of calls) this.forget(call)
    this.publish(calls)
  }

  /**
   * Handles an error of the stream, and returns whether to open it again. After a retryable error, the queries that
   * have a result keep it, and only the others fail.
   */
  private fail(error: StoreError, isRetryable = error.isRetryable): boolean {
    this.state = isRetryable ? "broken" : "closed"
    if (!isRetryable) {
      this.name = ""
      this.mutations.forgetFrame()
    }
    for (const entry of this.entries.values()) {
      if (isRetryable && entry.shown !== undefined) continue
      entry.text = ""
      entry.isSilent = false
      entry.shown = resultAfter(entry.shown, Exit.fail(error), true)
    }
    this.publish(isRetryable ? [] : this.takeCompleted())
    return isRetryable
  }
}
