/**
 * Serves the takes and reads of one process that wait for a tuple in a store. It follows new tuples, tells the readers,
 * and decides which taker gets which tuple.
 *
 * If the first waiting taker belongs to another process, that process gets a short time to act first.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { Change } from "@weft/domain/core/commits/Commit"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import type { Value } from "@weft/domain/core/values/Value"
import type { Version } from "@weft/domain/core/commits/Version"
import { GroupTake, isExpiredNow, outsideLocks, type Source, type StoreShape } from "@weft/domain/extension"
import type { StoreError } from "@weft/domain/StoreError"
import type { Compiled, Predicates } from "../core/Template.ts"
import * as matchInStore from "./matchInStore.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import type { Taken } from "./SpaceTypes.ts"
import { stampOf } from "./SpaceKeys.ts"
import { type TakeFailure, Templates } from "./TakerTickets.ts"
import { TupleClaims } from "./TupleClaims.ts"
import { StepLimit } from "@weft/domain/internal"

/** Time that the process of the first taker has before another process acts for it, in milliseconds. */
const helpMillis = 10
/** It stops after this time without anything that waits, in milliseconds. */
export const idleMillis = 1000

/** A read that waits. */
export interface Reader<T> {
  /** Gets a tuple that exists after the commit at `version`. */
  readonly see: (tuple: T, version: Version) => void
  /** Called if tuples may have been missed. */
  readonly lookAgain: () => void
  /** The template as text, for `interests`. */
  readonly shown: ReadonlyArray<unknown>
  /** Position in the queue, for `interests`. */
  stamp: Version
}

/** A take that waits. */
interface WaitingTake {
  /** Key of its ticket, once known. */
  key: Key | undefined
  readonly fail: (error: TakeFailure) => void
  /** More than 1 if a client has asked again, and this process has not noticed that its old connection is lost. */
  copies: number
}

export class SpaceWatcher<T extends ReadonlyArray<unknown>> {
  readonly readers = new Set<Reader<T>>()
  readonly templates: Templates
  readonly claims: TupleClaims<T>
  private takeCount = 0
  private readonly waitingTakes = new Map<string, WaitingTake>()
  private readonly cells: SpaceCells<T>
  private readonly store: StoreShape
  /** Keys of tickets (stored requests of waiting takers) and tuples that are new since the last round. */
  private tickets = new Set<Key>()
  private tuples = new Set<Key>()
  private readonly wakeUps = Effect.runSync(Queue.dropping<void>(1))
  private isFollowing: Deferred.Deferred<void, StoreError> = Deferred.makeUnsafe()
  private isStarted = false
  /** Most tuples to hand over in one commit. Fewer after the store has refused so many, because they are large. */
  private readonly handOvers = new StepLimit(matchInStore.maxHandOvers)

  /** Groups of takes with equal templates, by template. */
  private readonly takeGroups = new Map<string, GroupTake<Taken<T> | undefined>>()

  constructor(cells: SpaceCells<T>, store: StoreShape, predicates: Predicates) {
    this.cells = cells
    this.store = store
    this.templates = new Templates(predicates, store.capabilities.user)
    this.claims = new TupleClaims(cells, this.templates)
  }

  /** Waits until every later tuple will be seen. Call it when the take or reader is registered. */
  get waitUntilFollowing(): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      this.start()
      return this.unlessClosed(Deferred.await(this.isFollowing))
    })
  }

  /** The fibers of this watcher end with the store, and nothing else would end a wait for them. */
  unlessClosed(wait: Effect.Effect<void, StoreError>): Effect.Effect<void, StoreError> {
    return Effect.raceFirst(wait, Deferred.await(this.store.engine.closed))
  }

  private start(): void {
    if (this.isStarted) return
    this.isStarted = true
    this.store.engine.fork(outsideLocks(this.withStore(this.runWhileNeeded())))
  }

  /** An application may make a handle for each request, so nothing may go on after the last wait. */
  private runWhileNeeded(): Effect.Effect<void> {
    const all = Effect.all([this.followChanges, this.matchForever], { concurrency: 2 })
    return Effect.flatMap(Effect.forkChild(all), (running) =>
      Effect.flatMap(this.untilIdle(), () => {
        // Whatever begins to wait now needs the next round.
        this.isFollowing = Deferred.makeUnsafe()
        return Effect.flatMap(Fiber.interrupt(running), () => {
          if (!this.isIdle) return this.runWhileNeeded()
          this.isStarted = false
          return Effect.void
        })
      })
    )
  }

  private untilIdle(): Effect.Effect<void> {
    return Effect.suspend(() => {
      const before = this.takeCount
      return Effect.flatMap(Effect.sleep(idleMillis), () =>
        this.isIdle && this.takeCount === before ? Effect.void : this.untilIdle()
      )
    })
  }

  private get isIdle(): boolean {
    return this.waiting === 0
  }

  /** Takes together with all takes of the same name. */
  takeInGroup(
    name: string,
    source: Source<Taken<T> | undefined>
  ): Effect.Effect<Taken<T> | undefined, StoreError, any> {
    let group = this.takeGroups.get(name)
    if (group === undefined) this.takeGroups.set(name, (group = new GroupTake(this.store, this.cells.base.store)))
    const ownGroup = group
    return Effect.ensuring(
      ownGroup.take(source),
      Effect.sync(() => ownGroup.isIdle && this.takeGroups.get(name) === ownGroup && this.takeGroups.delete(name))
    )
  }

  get waiting(): number {
    return this.waitingTakes.size + this.readers.size
  }

  /** Registers a waiting take. Returns its nonce. The take of a client has its own, and may come in several copies. */
  addTake(template: Compiled, fail: WaitingTake["fail"], ofClient?: string): string {
    const { engine } = this.store
    this.takeCount++
    const nonce = ofClient ?? `${engine.clientId}:${engine.uniqueNumber()}`
    const earlier = this.waitingTakes.get(nonce)
    this.waitingTakes.set(nonce, { key: earlier?.key, fail, copies: (earlier?.copies ?? 0) + 1 })
    this.templates.add(nonce, template)
    return nonce
  }

  hasTake(nonce: string): boolean {
    return this.waitingTakes.has(nonce)
  }

  /** Records the key of a take's ticket, so that it can be matched. */
  setTicketKey(nonce: string, key: Key): void {
    const take = this.waitingTakes.get(nonce)
    if (take === undefined) return
    take.key = key
    this.tickets.add(key)
    this.wakeMatcher()
  }

  /** Forgets a take that has its tuple or was cancelled. */
  dropTake(nonce: string): void {
    const take = this.waitingTakes.get(nonce)
    if (take !== undefined && --take.copies > 0) return
    this.waitingTakes.delete(nonce)
    this.templates.remove(nonce)
  }

  /** Lets each waiting take look at the space again. */
  private readonly matchAllTickets = (): void => {
    for (const { key } of this.waitingTakes.values()) if (key !== undefined) this.tickets.add(key)
    this.wakeMatcher()
  }

  private wakeMatcher(): void {
    Queue.offerUnsafe(this.wakeUps, undefined)
  }

  private withStore<A, E>(self: Effect.Effect<A, E, any>): Effect.Effect<A, E> {
    // An operation of the space requires only the store.
    return Effect.provideService(self, this.cells.base.store, this.store) as Effect.Effect<A, E>
  }

  private get followChanges(): Effect.Effect<never, StoreError> {
    const { backend, outages } = this.store.engine
    const { tuples } = this.cells.keys
    const ranges = [{ start: tuples, end: prefixEnd(tuples) }]
    const from = Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version)
    let position: Version | undefined
    const followOnce = Effect.gen({ self: this }, function* () {
      position ??= yield* from
      Deferred.doneUnsafe(this.isFollowing, Effect.void)
      yield* Stream.runForEach(backend.changes({ from: position, ranges, values: true }), (change) =>
        Effect.tap(this.onChange(change), () =>
          Effect.sync(() => void (position = change._tag === "Gap" ? change.to : change.version))
        )
      )
    })
    const followOrTell = Effect.tapError(followOnce, (error) => Effect.sync(() => this.tellRefusal(error)))
    return Effect.forever(outages.retry(followOrTell, () => true))
  }

  /** If the store refuses to be followed, nothing else would end what waits for it. */
  private tellRefusal(error: StoreError): void {
    if (error.isOutage) return
    // They read the store, and get its error.
    for (const reader of this.readers) reader.lookAgain()
    const before = this.isFollowing
    if (Deferred.isDoneUnsafe(before)) return
    this.isFollowing = Deferred.makeUnsafe()
    Deferred.doneUnsafe(before, Effect.fail(error))
  }

  private onChange(change: Change): Effect.Effect<void, StoreError> {
    if (this.waiting === 0 || change._tag === "Progress") return Effect.void
    if (change._tag === "Gap") {
      this.matchAllTickets()
      for (const reader of this.readers) reader.lookAgain()
      return Effect.void
    }
    const added: Array<{ readonly key: Key; readonly value: Value }> = []
    for (const { after, key } of change.changes) if (after !== undefined) added.push({ key, value: after.value })
    if (added.length === 0) return Effect.void
    if (this.waitingTakes.size > 0) {
      for (const { key } of added) this.tuples.add(key)
      this.wakeMatcher()
    }
    if (this.readers.size === 0) return Effect.void
    const { base } = this.cells
    const decoded = this.withStore(
      base.operation("hear", (tx) => {
        const live = added.filter(({ value }) => !isExpiredNow(tx, value))
        return base.values.convertAll(live, ({ key, value }) =>
          base.values.decodePastOrError(tx, value, key, change.version)
        )
      })
    )
    return Effect.map(decoded, (tuples) => {
      for (const read of tuples) {
        for (const reader of this.readers) {
          if (read._tag === "Success") reader.see(read.success, change.version)
          // The index tells whether the tuple may match. If so, the read fails.
          else reader.lookAgain()
        }
      }
    })
  }

  private get matchForever(): Effect.Effect<never, StoreError> {
    const round = Effect.suspend(() => {
      const newKeys = {
        tickets: takeSome(this.tickets).sort(byStamp),
        tuples: takeSome(this.tuples).sort(),
        onUnreadable: this.matchAllTickets
      }
      return Effect.tapError(this.matchNewItems(newKeys, false), () =>
        Effect.sync(() => this.keepForNextRound(newKeys))
      )
    })
    return Effect.forever(
      Effect.andThen(
        Queue.take(this.wakeUps),
        Effect.whileLoop({
          while: () => this.tickets.size + this.tuples.size > 0 && this.waitingTakes.size > 0,
          body: () => this.store.engine.outages.retry(round, () => true),
          step: () => undefined
        })
      )
    )
  }

  private keepForNextRound({ tickets, tuples }: matchInStore.NewKeys): void {
    for (const key of tickets) this.tickets.add(key)
    for (const key of tuples) this.tuples.add(key)
  }

  /** Hands over for another process, unless it has done so in the meantime. */
  private helpLater(newKeys: matchInStore.NewKeys): Effect.Effect<void> {
    const handOverLater = Effect.andThen(Effect.sleep(helpMillis), this.matchNewItems(newKeys, true))
    const again = Effect.sync(() => {
      this.keepForNextRound(newKeys)
      this.wakeMatcher()
    })
    return Effect.asVoid(Effect.forkChild(Effect.catch(handOverLater, () => again)))
  }

  /** Finds the pairs that new tickets and tuples make, and hands the tuples over. */
  private matchNewItems(newKeys: matchInStore.NewKeys, isHelping: boolean): Effect.Effect<void, StoreError> {
    return this.handOvers.run((limit) => this.matchOnce(newKeys, isHelping, limit))
  }

  private matchOnce(newKeys: matchInStore.NewKeys, isHelping: boolean, limit: number): Effect.Effect<void, StoreError> {
    const { base } = this.cells
    const findPairs = base.operation("plan", (tx) => matchInStore.plan(tx, this.cells, this.templates, newKeys, limit))
    return Effect.flatMap(this.withStore(findPairs), ({ isIncomplete, pairs }): Effect.Effect<void, StoreError> => {
      for (const [nonce, error] of this.templates.takeFailures()) this.waitingTakes.get(nonce)?.fail(error)
      if (pairs.length === 0) return Effect.void
      // The process of the first taker acts first. If all did, all but one would fail with a conflict.
      const isOurs = this.waitingTakes.has(pairs[0]!.ticket.record.nonce)
      if (!isOurs && !isHelping) return this.helpLater(newKeys)
      const handOver = base.operation("handOver", (tx) => matchInStore.handOver(tx, this.cells, pairs))
      return Effect.map(this.withStore(handOver), (isHandedOver) => {
        if (isHandedOver && !isIncomplete) return
        this.keepForNextRound(newKeys)
        this.wakeMatcher()
      })
    })
  }
}

/** Removes and returns the first keys of a set, as many as one plan looks at. */
const takeSome = (keys: Set<Key>): Array<Key> => {
  const some: Array<Key> = []
  for (const key of keys) {
    if (some.length === matchInStore.maxNewKeys) break
    some.push(key)
    keys.delete(key)
  }
  return some
}

const byStamp = (a: Key, b: Key): number => (stampOf(a) < stampOf(b) ? -1 : 1)

export const make = <T extends ReadonlyArray<unknown>>(
  cells: SpaceCells<T>,
  store: StoreShape,
  predicates: Predicates
): SpaceWatcher<T> => new SpaceWatcher(cells, store, predicates)
