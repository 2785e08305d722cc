/**
 * Indexes everything that has changed since the last run. Distributes the files to workers through a tuple space, in
 * batches, and waits for the results. Only one run is active at a time. It deletes the batches of interrupted runs,
 * because it finds their missing files again.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Schema from "effect/Schema"
import type * as FileSystem from "effect/FileSystem"
import type * as Path from "effect/Path"
import type { PlatformError } from "effect/PlatformError"
import type { LockError } from "@weft/domain/Lock"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Concordance from "./Concordance.ts"
import * as Corpus from "./Corpus.ts"
import type { FleetError } from "./Fleet.ts"
import { MAX_BATCH_FILES, cut, runLock, space } from "./Batches.ts"
import { total, type Work } from "./Progress.ts"
import type { NothingToMove } from "./Renamer.ts"

/** Batches that are put into the tuple space in one transaction. */
const BATCHES_PER_COMMIT = 500

/** After this wait for another run, in milliseconds, the user is told who holds the lock. */
const WAIT_NOTICE_MILLIS = 1_000

/** How often a run restarts after it has lost its lock because its disk or machine paused for longer than the lease. */
const MAX_RESTARTS = 20

/** Increase this if the same texts could give a different index. A store with another number is refused. */
const RULES = 1

/** The store has the index of another directory, or one made by different indexing rules. */
export class OtherIndex extends Schema.TaggedError<OtherIndex>()("OtherIndex", { message: Schema.String }) {}

/** Number of files that have changed since the last run. */
export interface Changes {
  readonly added: number
  readonly changed: number
  readonly removed: number
}

/** There are fewer files to index than events to spread over the run. */
export class TooLittleWork extends Schema.TaggedError<TooLittleWork>()("TooLittleWork", { message: Schema.String }) {}

/** Every error that can end a run early. */
export type Failure = StoreError | LockError | FleetError | NothingToMove | OtherIndex | TooLittleWork | PlatformError
type Services = Store | FileSystem.FileSystem | Path.Path

/**
 * An event during the run, such as a kill or a rename. Returns files that must be checked again. `isIdle` tells whether
 * all batches distributed so far are done.
 */
export type Event = (isIdle: () => boolean) => Effect.Effect<ReadonlyArray<string>, Failure, Services>

export interface Options {
  readonly root: string
  readonly starts: ReadonlyArray<string>
  /** Processes the batches of a run until it is interrupted. */
  readonly workers: (run: string) => Effect.Effect<unknown, Failure, Services>
  /** Events, spread evenly over the run. */
  readonly events?: ReadonlyArray<Event>
  /** Shown to other runs that wait for this one. */
  readonly owner: string
  /** Called with the owner of the run that this one waits for. */
  readonly onWait?: ((owner: string) => void) | undefined
}

const claim = Tx.fn("Build.claim")(function* (root: string, starts: ReadonlyArray<string>) {
  const found = yield* Concordance.corpus.get
  if (found === null) return yield* Concordance.corpus.set({ root, starts, rules: RULES })
  const isSame = found.root === root && found.starts.join("\0") === starts.join("\0")
  if (isSame && found.rules === RULES) return
  const what = isSame ? "was built by another version of this program" : `is of ${found.root}, not of ${root}`
  return yield* new OtherIndex({ message: `the index in this store ${what}: nothing was changed. Use another store` })
})

/** Compares the directory with the index. Returns the files to check, and how many were added, changed and removed. */
const survey = Effect.fn("Build.survey")(function* (root: string, starts: ReadonlyArray<string>) {
  const listing = yield* Corpus.list(root, starts)
  const known = yield* Concordance.known
  const news = listing.skipped.filter(({ path, reason }) => known.get(path)?.reason !== reason)
  if (news.length > 0) yield* Concordance.skipAll(news)
  const fresh = listing.files.filter(({ path, stamp }) => stamp === "" || known.get(path)?.stamp !== stamp)
  const there = new Set([...listing.files, ...listing.skipped].map(({ path }) => path))
  const gone = [...known.keys()].filter((path) => !there.has(path)).map((path) => ({ path, bytes: 0 }))
  const added = fresh.filter(({ path }) => !known.has(path)).length
  const changes: Changes = { added, changed: fresh.length - added, removed: gone.length }
  return { changes, files: [...fresh, ...gone] }
})

/** Deletes the batches and results of interrupted runs. */
const clear = Effect.andThen(space.takeAll(["hand", any, any]), space.takeAll(["done", any, any, any, any, any]))

export class Build {
  changes: Changes = { added: 0, changed: 0, removed: 0 }
  filesTotal = 0
  filesDone = 0
  words = 0
  /** The same figures, by the id of the process that completed the batch. */
  readonly doneBy = new Map<number, Work>()
  /** Number of batches that another worker took over after the first one had died. */
  takenOver = 0
  startedMillis = 0
  /** Number of events so far. */
  private happened = 0
  private left = 0
  private distributed = 0
  private readonly options: Options

  constructor(options: Options) {
    this.options = options
  }

  /** Runs once. If the run loses its lock, it starts again with the remaining work. */
  get run(): Effect.Effect<void, Failure, Services> {
    return Effect.retry(Effect.scoped(this.once()), {
      times: MAX_RESTARTS,
      while: (error) => error._tag === "LockError" && error.reason._tag === "LockLost"
    })
  }

  /** The remaining events. */
  private get events(): ReadonlyArray<Event> {
    return this.options.events?.slice(this.happened) ?? []
  }

  private readonly once = Effect.fnUntraced({ self: this }, function* (this: Build) {
    const { workers, owner, root, starts } = this.options
    const isFirst = this.startedMillis === 0
    const { events } = this
    if (isFirst) this.startedMillis = yield* Clock.currentTimeMillis
    const lock = yield* Effect.raceFirst(runLock.request({ write: ["/"] }, { owner }).scoped, this.reportLockHolder)
    const batches = yield* lock.guard(
      Effect.gen({ self: this }, function* () {
        yield* claim(root, starts)
        const { changes, files } = yield* survey(root, starts)
        if (isFirst) this.changes = changes
        if (isFirst && files.length < events.length) {
          const message = `only ${files.length} files have changed since the last run: too few for ${events.length} kills and renames while they are indexed. Use a new store`
          return yield* new TooLittleWork({ message })
        }
        this.filesTotal = this.filesDone + files.length
        yield* clear
        return cut(files, batchSize(files.length, events.length))
      })
    )
    if (batches.length === 0) return
    const run = `${yield* Random.nextInt}${yield* Random.nextInt}`
    this.left = batches.length + 1
    this.distributed = 0
    const lead = lock.guard(Effect.all([this.distribute(run, batches), this.collect(run)], { concurrency: 2 }))
    yield* Effect.raceFirst(
      lead,
      Effect.raceFirst(this.reportFailedBatches(run), Effect.andThen(workers(run), Effect.never))
    )
  })

  /** Distributes the batches in portions, and runs one event after each portion. */
  private readonly distribute = Effect.fnUntraced(
    { self: this },
    function* (this: Build, run: string, batches: ReadonlyArray<ReadonlyArray<string>>) {
      const { events } = this
      const size = Math.max(1, Math.ceil(batches.length / (events.length + 1)))
      const isIdle = () => this.left - 1 === batches.length - this.distributed
      for (let i = 0; i <= events.length; i++) {
        const portion = batches.slice(i * size, i === events.length ? undefined : (i + 1) * size)
        yield* this.put(run, portion)
        this.distributed += portion.length
        const more = (yield* events[i]?.(isIdle) ?? Effect.succeed([])).map((path) => ({ path, bytes: 0 }))
        if (events[i] !== undefined) this.happened += 1
        const extra = cut(more)
        this.left += extra.length
        this.filesTotal += more.length
        yield* this.put(run, extra)
      }
      yield* space.out(["done", run, 0, 0, 0, process.pid])
    }
  )

  private readonly put = Effect.fnUntraced(function* (run: string, batches: ReadonlyArray<ReadonlyArray<string>>) {
    for (let from = 0; from < batches.length; from += BATCHES_PER_COMMIT) {
      const some = batches.slice(from, from + BATCHES_PER_COMMIT)
      yield* Tx.transact(Effect.forEach(some, (paths) => space.out(["hand", run, paths]), { discard: true }))
    }
  })

  /** Collects the results of all batches, until every one is done. */
  private readonly collect = Effect.fnUntraced({ self: this }, function* (this: Build, run: string) {
    while (this.left > 0) {
      const [, , files, words, deliveries, pid] = yield* space.take(["done", run, any, any, any, any])
      this.left -= 1
      this.filesDone += files
      this.words += words
      this.doneBy.set(pid, total([this.doneBy.get(pid), { files, words }]))
      if (deliveries > 1) this.takenOver += 1
    }
  })

  /** Reports the files of batches that failed too often as skipped. Never ends. */
  private reportFailedBatches(run: string) {
    const once = Tx.transact(
      Effect.gen(function* () {
        const letters = yield* space.deadLetters()
        yield* Tx.check(letters.length > 0)
        yield* space.removeDeadLetters(letters.length)
        for (const letter of letters.flatMap(({ value }) => Option.toArray(value))) {
          if (letter[0] !== "hand" || letter[1] !== run) continue
          const places = letter[2].map((path) => ({ path, reason: "its workers died" as const }))
          yield* Concordance.skipAll(places)
          yield* space.out(["done", run, places.length, 0, 0, process.pid])
        }
      })
    )
    return Effect.forever(once)
  }

  /** If this run has to wait, reports which run holds the lock. Never ends. */
  private get reportLockHolder(): Effect.Effect<never, StoreError | LockError, Store> {
    const tell = Effect.map(runLock.status, (all) => {
      const holder = all.find(({ state }) => state === "holds")
      if (holder !== undefined) this.options.onWait?.(holder.owner)
    })
    return Effect.andThen(Effect.delay(tell, WAIT_NOTICE_MILLIS), Effect.never)
  }
}

/** Files per batch. Small enough that there is at least one batch between two events. */
const batchSize = (files: number, events: number): number =>
  Math.max(1, Math.min(MAX_BATCH_FILES, Math.floor(files / (events + 1))))
