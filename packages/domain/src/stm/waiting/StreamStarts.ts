/**
 * Makes sure that a stream which begins "now" has the commits that its own process makes right afterwards.
 *
 * A stream finds its start by reading the store. On a remote store, a commit that the program makes next can overtake
 * those reads, and so lie before the start. A program that works in memory would then miss its own commit.
 *
 * No commit waits for a stream. Instead, the stream notes the commits that are queued while it starts, and begins
 * before the first of them. This does not work if the commit's own version is unknown: after a lost response, for a
 * commit with the user's SQL, or for a blind deletion. `Changes.listen` covers these cases, and the commits of other
 * processes.
 */
import * as Effect from "effect/Effect"
import type { Version } from "../../core/commits/Version.ts"
import type { PendingCommit } from "../commits/PendingCommit.ts"

/**
 * A stream that is searching for its start. `unresolved` has the commits queued meanwhile whose outcome is open, and
 * `firstOwn` the lowest version of those that have committed.
 */
interface Start {
  readonly unresolved: Set<PendingCommit>
  firstOwn: Version
}

const untilResolved = (pending: PendingCommit) =>
  Effect.callback<void>((resume) => pending.observe(() => resume(Effect.void)))

export class StreamStarts {
  private readonly starts = new Set<Start>()

  noteCommit(pending: PendingCommit): void {
    if (this.starts.size === 0 || pending.writes.length === 0) return
    for (const start of this.starts) {
      start.unresolved.add(pending)
      pending.observe(({ _tag }) => {
        start.unresolved.delete(pending)
        if (_tag !== "Committed" || !pending.takesVersion) return
        start.firstOwn = Math.min(start.firstOwn, pending.version)
        // Commits that are queued from now on get higher versions.
        this.starts.delete(start)
      })
    }
  }

  /** Runs the search for a start. `firstOwn` is the lowest version of the commits queued meanwhile, or `Infinity`. */
  around<A, E, R>(search: Effect.Effect<A, E, R>): Effect.Effect<{ found: A; firstOwn: Version }, E, R> {
    return Effect.gen({ self: this }, function* () {
      const start: Start = { unresolved: new Set(), firstOwn: Number.POSITIVE_INFINITY }
      const found = yield* Effect.acquireUseRelease(
        Effect.sync(() => this.starts.add(start)),
        () => search,
        () => Effect.sync(() => this.starts.delete(start))
      )
      yield* Effect.forEach([...start.unresolved], untilResolved)
      return { found, firstOwn: start.firstOwn }
    })
  }

  /** Returns the version after which a stream of changes begins. `present` asks the store for its version. */
  version<E>(present: Effect.Effect<Version, E>): Effect.Effect<Version, E> {
    return Effect.map(this.around(present), ({ firstOwn, found }) => Math.min(found, firstOwn - 1))
  }
}
