/**
 * A worker leases a batch, takes read locks on its paths, and updates the index for each file. Then one transaction
 * ends the lease and reports the result. If the worker dies before that, the batch returns. Files that are already
 * indexed are recognised as unchanged, so nothing is counted twice.
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { any, type Leased } from "@weft/tuplespace/TupleSpace"
import * as Concordance from "./Concordance.ts"
import * as Corpus from "./Corpus.ts"
import { space, tree } from "./Batches.ts"

/** The work of a process so far, by its own count. The index itself is in the store. */
export interface Tally {
  /** All committed transactions, including those of locks and takes. */
  readonly commits: number
  /** Attempts that failed because of a conflict. */
  readonly conflicts: number
  /** Number of batches in progress. */
  readonly batches: number
  /** The current file. */
  readonly at: string
}

export const nothingYet: Tally = { commits: 0, conflicts: 0, batches: 0, at: "" }

/** The worker fibers of this process, and their figures. */
export class Workers {
  readonly root: string
  /** Only the batches of this run are taken. */
  run: string
  private batches = 0
  private at = ""

  constructor(root: string, run: string) {
    this.root = root
    this.run = run
  }

  get tally(): Effect.Effect<Tally, never, Store> {
    return Effect.map(Store, ({ engine: { stats } }) => {
      const { at, batches } = this
      return { at, batches, commits: stats.commits, conflicts: stats.localConflicts + stats.foreignConflicts }
    })
  }

  /** Works until it is interrupted. A worker that loses its lease continues with the next batch. */
  forever(fibers: number) {
    return space.worker(["hand", this.run, any], ([, , paths], lease) => Effect.scoped(this.batch(paths, lease)), {
      concurrency: fibers,
      grace: 0
    })
  }

  private readonly batch = Effect.fnUntraced(
    { self: this },
    function* (this: Workers, paths: ReadonlyArray<string>, { deliveries, done }: Leased<unknown>) {
      this.batches += 1
      yield* Effect.addFinalizer(() => Effect.sync(() => (this.batches -= 1)))
      const [first = "", ...rest] = paths
      const lock = tree.read(first, ...rest)
      yield* lock.withLock(
        Effect.gen({ self: this }, function* () {
          let words = 0
          for (const path of paths) words += yield* this.file(path)
          const report = space.out(["done", this.run, paths.length, words, deliveries, process.pid])
          yield* Tx.transact(Effect.andThen(done, report))
        })
      )
    }
  )

  /** Indexes one file and returns its number of words. Reads the file again if the index changed in the meantime. */
  private file(path: string) {
    const once = Effect.gen({ self: this }, function* () {
      this.at = path
      const seen = yield* Concordance.versionOf(path)
      return yield* Concordance.update(path, yield* Corpus.read(this.root, path), seen)
    })
    return Effect.repeat(once, { until: (words) => words !== undefined, schedule: Schedule.forever }).pipe(
      Effect.map((words) => words ?? 0)
    )
  }
}
