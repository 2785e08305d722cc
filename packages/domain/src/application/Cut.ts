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
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { ChangeBuffer, Moment } from "../admin/backup/copyStore.ts"
import { DirectWriter } from "../backend/DirectWriter.ts"
import { unavailable } from "../backend/errors.ts"
import type { Write } from "../core/commits/Commit.ts"
import { Footprint, priorityPrefix } from "../core/commits/Footprint.ts"
import * as InboxCells from "../core/InboxCells.ts"
import { encodePart, stampBytes } from "../core/keys/KeyCodec.ts"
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

const triesWithoutHold = 3

/** No hold stops `add_job`, so holding the writers for longer would only harm them. */
const maxSpoiledByInboxes = 5

/** The copies take their changes between two tries, and writers notice the hold. */
const betweenTriesMillis = 2

/** How long the backup tries to release the writers. They continue anyway when its lease ends. */
const releaseMillis = 2_000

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

/** Gives each copy its `moment` if it finds a cut. Otherwise returns what has prevented that. */
const tryToCut = Effect.fnUntraced(function* (copies: ReadonlyArray<Copy>) {
  const look = Effect.forEach(copies, lookAt, { concurrency: "unbounded" })
  const first = yield* look
  // A buffer can't go back, so it waits until it is known whether the copy ends at the second look.
  const isOver = Latch.makeUnsafe()
  yield* Effect.addFinalizer(() => isOver.open)
  for (const copy of copies) copy.buffer.endAt(Effect.map(isOver.await, () => copy.moment?.version ?? Infinity))
  const second = yield* look
  const third = yield* look
  if (third.filter((each, i) => each.version !== first[i]!.version).length > 1) return "writers"
  if (third.filter((each, i) => !isSame(first[i]!, each)).length > 1) return "inboxes"
  copies.forEach((copy, i) => (copy.moment = second[i]))
  return undefined
}, Effect.scoped)

/**
 * Returns the function that writes or renews the priority cell of a store, until the scope closes. An engine would renew
 * it by a timer, also between two looks, and so spoil each slow try. Writers extend its lease by twice `tryMillis`.
 */
const holdOf = Effect.fnUntraced(function* ({ buffer, engine: { backend } }: Copy) {
  const writer = yield* DirectWriter.make(backend)
  // With this stamp, transactions that have priority already go first, and later ones wait.
  const key = priorityPrefix + stampBytes(buffer.version, 0) + encodePart(writer.client)
  const commit = (write: Write) => writer.commit({ base: buffer.version, reads: [], writes: [write] })
  yield* Effect.addFinalizer(() => Effect.ignore(Effect.timeout(commit({ _tag: "Delete", key }), releaseMillis)))
  const everything = new Footprint()
  everything.coverAll()
  return (tryMillis: number) => commit({ _tag: "Set", key, value: everything.toValue(writer.client, tryMillis) })
})

/** Holds the writers until it has found a cut. Fails if two stores refuse that, because a cut is unlikely then. */
const tryWithHold = Effect.fnUntraced(function* (copies: ReadonlyArray<Copy>, tryMillis: number) {
  const scope = yield* Scope.fork(yield* Effect.scope, "parallel")
  const holds = yield* Scope.provide(Effect.forEach(copies, holdOf), scope)
  for (let spoiled = 0; spoiled < maxSpoiledByInboxes;) {
    const results = yield* Effect.forEach(holds, (hold) => Effect.result(hold(tryMillis)), { concurrency: "unbounded" })
    const refusals = results.flatMap((it, i) =>
      it._tag === "Failure" ? `${copies[i]!.label}: ${it.failure.reason.message}` : []
    )
    if (refusals.length > 1)
      return yield* unavailable(
        `The backup needs a role that may write, to hold the writers. It could not hold ${refusals[0]}`
      )
    const obstacle = yield* Effect.delay(tryToCut(copies), betweenTriesMillis)
    if (obstacle === undefined) return
    if (obstacle === "inboxes") spoiled++
  }
  return yield* unavailable(
    "SQL kept adding jobs to several stores, which a backup can't hold. Back up from closer to the database, or at a quieter time"
  )
}, Effect.scoped)

const findCut = Effect.fnUntraced(function* (copies: ReadonlyArray<Copy>, maxPauseMillis: number) {
  let tryMillis = 0
  for (let i = 0; i < triesWithoutHold; i++) {
    const [duration, obstacle] = yield* Effect.timed(Effect.delay(tryToCut(copies), betweenTriesMillis))
    if (obstacle === undefined) return
    tryMillis = Math.ceil(Duration.toMillis(duration))
  }
  yield* Effect.timeoutOrElse(tryWithHold(copies, tryMillis), {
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
