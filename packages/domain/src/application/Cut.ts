/**
 * Ends the copies of several stores at one *cut*: a state that they all had at the same moment.
 *
 * A *look* reads the version of each store. Three looks follow each other. A store that is the same in the first and
 * the third was in that state during the whole second look. If that holds for all stores but one, the second look is a
 * cut, at the moment when that one store was read. This is the double collect of atomic snapshots. It needs no clock,
 * and no help from the writers.
 *
 * Busy stores are never the same. The backup then holds their writers, by taking priority over all keys
 * (`SharedPriority.ts`). Every release obeys that, and removes the priority of a process that has died. A commit may
 * still slip through, which only costs another try.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import type { ChangeBuffer, Moment } from "../admin/backup/copyStore.ts"
import { DirectWriter } from "../backend/DirectWriter.ts"
import { unavailable } from "../backend/errors.ts"
import { Footprint } from "../core/commits/Footprint.ts"
import * as InboxCells from "../core/InboxCells.ts"
import type { Key } from "../core/keys/Key.ts"
import type { Engine } from "../stm/engine/Engine.ts"
import { Past } from "../stm/past/Past.ts"
import { scan } from "../stm/store/scan.ts"

/** The copy of one store, which has read all pages, and follows the changes. */
interface Copy {
  readonly label: string
  readonly engine: Engine
  readonly buffer: ChangeBuffer
  /** Its state in the cut. */
  moment?: Moment | undefined
}

/** How often the backup tries again before it holds the writers. */
const retriesWithoutHold = 2

/** The copies take their changes only between two tries. */
const betweenTries = Schedule.spaced("2 millis")

/** SQL adds rows to the inbox without a new version, so a look reads those, too. */
const lookAt = Effect.fnUntraced(function* ({ buffer, engine: { backend } }: Copy) {
  let least = buffer.version
  // A server that reads from its own replica may lag. A commit without writes gets the present version.
  if (backend.capabilities.reads === "local") {
    const present = yield* (yield* DirectWriter.make(backend)).commit({ base: least, reads: [], writes: [] })
    least = present ?? (yield* unavailable("A store has begun a new epoch. Try again"))
  }
  const past = yield* Past.make(backend)
  const pages = yield* Stream.runCollect(scan([InboxCells.all], { name: "backup", backend, past, least }))
  return { version: pages[0]!.version, inbox: pages.flatMap(({ entries }) => entries) } satisfies Moment
}, Effect.scoped)

/** Without a commit, the inbox can only grow. */
const isSame = (a: Moment, b: Moment): boolean => a.version === b.version && a.inbox.length === b.inbox.length

/** Returns whether it has found a cut, and has given each copy its `moment`. */
const tryToCut = Effect.fnUntraced(function* (copies: ReadonlyArray<Copy>) {
  const look = Effect.forEach(copies, lookAt, { concurrency: "unbounded" })
  const first = yield* look
  // A buffer can't go back, so it waits until it is known whether the copy ends at the second look.
  const isOver = Latch.makeUnsafe()
  yield* Effect.addFinalizer(() => isOver.open)
  for (const copy of copies) copy.buffer.endAt(Effect.map(isOver.await, () => copy.moment?.version ?? Infinity))
  const second = yield* look
  const isCut = (yield* look).filter((third, i) => !isSame(first[i]!, third)).length <= 1
  if (isCut) copies.forEach((copy, i) => (copy.moment = second[i]))
  return isCut
}, Effect.scoped)

/** Holds the writers until it is interrupted. Fails if two stores refuse that, because a cut is unlikely then. */
const holdWriters = Effect.fnUntraced(function* (copies: ReadonlyArray<Copy>) {
  const everything = new Footprint()
  everything.coverAll()
  const refusals: Array<string> = []
  const hold = Effect.fnUntraced(function* ({ engine: { sharedPriority }, label }: Copy) {
    const holder: { sharedKey?: Key | undefined } = {}
    yield* Effect.addFinalizer(() => Effect.sync(() => holder.sharedKey && sharedPriority.release(holder.sharedKey)))
    const why = yield* Effect.match(sharedPriority.acquire(holder, everything), {
      onSuccess: () => "the backup may only read. Give it a role that may write",
      onFailure: ({ reason }) => reason.message
    })
    if (holder.sharedKey === undefined && refusals.push(`${label}: ${why}`) > 1)
      return yield* unavailable(`The writers can't be held in two stores, such as ${refusals.toSorted()[0]}`)
  })
  yield* Effect.forEach(copies, hold, { concurrency: "unbounded" })
  return yield* Effect.never
}, Effect.scoped)

const findCut = Effect.fnUntraced(function* (copies: ReadonlyArray<Copy>, maxPauseMillis: number) {
  const tries = (times?: number) =>
    Effect.repeat(tryToCut(copies), { schedule: betweenTries, times, until: (isCut) => isCut })
  if (yield* tries(retriesWithoutHold)) return
  yield* Effect.timeoutOrElse(Effect.raceFirst(tries(), holdWriters(copies)), {
    duration: maxPauseMillis,
    orElse: () => Effect.fail(unavailable(`Their writers did not stop within ${maxPauseMillis} ms. Raise --max-pause`))
  })
})

export class Cut {
  /** Why the copies are no cut, and what to do. Read it when all have ended. */
  whyNot: string | undefined = undefined
  private readonly count: number
  private readonly copies = new Map<string, Copy>()
  private readonly isComplete = Latch.makeUnsafe()
  private readonly isDecided = Latch.makeUnsafe()
  private failure: string | undefined = undefined

  constructor(count: number) {
    this.count = count
  }

  /** Waits for all copies, and returns where this one ends. A copy that starts over joins again, with the same label. */
  join(copy: Copy): Effect.Effect<Moment | undefined> {
    return Effect.gen({ self: this }, function* () {
      if (this.copies.set(copy.label, copy).size === this.count) yield* this.isComplete.open
      yield* this.isDecided.await
      if (copy.moment === undefined)
        this.whyNot = this.failure ?? `The copy of ${copy.label} fell behind its writers, and began again. Try again`
      return copy.moment
    })
  }

  /** Finds the cut once all copies have joined. Interrupt it if one of them fails, so that the others can end. */
  find(maxPauseMillis: number): Effect.Effect<void> {
    return this.isComplete.await.pipe(
      Effect.flatMap(() => findCut([...this.copies.values()], maxPauseMillis)),
      Effect.catch(({ reason }) => Effect.sync(() => void (this.failure = reason.message))),
      Effect.ensuring(this.isDecided.open)
    )
  }
}
