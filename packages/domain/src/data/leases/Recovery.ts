/**
 * Logs what became of the items, tuples and jobs of a dead process. A process that crashes can't log that itself.
 *
 * The cleanup after one session may take many commits. Each notes its work here, and the cleanup then logs one warning
 * for each collection.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { listOf } from "./listOf.ts"

export interface RecoveredWork {
  readonly kind: "Queue" | "Space" | "Job queue"
  /** The name of the collection. */
  readonly name: string
  /** The name of the work in messages, such as `item 12.0`. */
  readonly label: string
  /** Its backoff in milliseconds, which may be 0, or `"dead"`. */
  readonly next: number | "dead"
}

const ofItems = {
  annotation: "collection",
  endBackoff: "`retryDelayed` ends the backoff",
  dead: "Now a dead letter",
  revive: "`retryDeadLetters` requeues dead letters"
}

const wordsOf = {
  Queue: { noun: "item", ...ofItems },
  Space: { noun: "tuple", ...ofItems },
  "Job queue": {
    noun: "job",
    annotation: "queue",
    endBackoff: '`retryAll("delayed")` ends the backoff',
    dead: "Now dead",
    revive: "`retry` starts a dead job again"
  }
}

const format = (millis: number): string =>
  millis < 1_000 ? `${Math.round(millis)}ms` : Duration.format(Duration.seconds(Math.round(millis / 1_000)))

const labelsOf = (all: ReadonlyArray<RecoveredWork>): string => listOf(all.map(({ label }) => label))

const describeRetried = (retried: ReadonlyArray<RecoveredWork>, endBackoff: string): string => {
  const backoffs = retried.map(({ next }) => Number(next)).sort((a, b) => a - b)
  if (backoffs.at(-1) === 0) return `Starting again without a backoff: ${labelsOf(retried)}`
  const [shortest, longest] = [format(backoffs[0]!), format(backoffs.at(-1)!)]
  const backoff = shortest === longest ? longest : `${shortest} to ${longest}`
  return `Starting again after a backoff of ${backoff}: ${labelsOf(retried)}. ${endBackoff}`
}

/** `all` is the work of one collection. */
const warnOf = (all: ReadonlyArray<RecoveredWork>, session: string): Effect.Effect<void> => {
  const { kind, name } = all[0]!
  const words = wordsOf[kind]
  const [dead, retried] = [all.filter(({ next }) => next === "dead"), all.filter(({ next }) => next !== "dead")]
  const held = `${all.length} ${words.noun}${all.length === 1 ? "" : "s"}`
  const sentences = [
    `${kind} ${JSON.stringify(name)}: a process ended, or sent no heartbeat for its lease, while it held ${held}`,
    ...(retried.length > 0 ? [describeRetried(retried, words.endBackoff)] : []),
    ...(dead.length > 0 ? [`${words.dead}: ${labelsOf(dead)}. ${words.revive}`] : [])
  ]
  return Effect.annotateLogs(Effect.logWarning(sentences.join(". ")), { [words.annotation]: name, session })
}

export class Recovery {
  private readonly byCollection = new Map<string, Array<RecoveredWork>>()

  /** Runs the cleanup after a session, and then logs what that has committed, even if it has failed later. */
  static logging<A, E, R>(
    session: string,
    cleanup: (recovery: Recovery) => Effect.Effect<A, E, R>
  ): Effect.Effect<A, E, R> {
    return Effect.suspend(() => {
      const recovery = new Recovery()
      const log = Effect.suspend(() =>
        Effect.forEach(recovery.byCollection.values(), (all) => warnOf(all, session), { discard: true })
      )
      return Effect.ensuring(cleanup(recovery), log)
    })
  }

  /** Notes work if `tx` commits. `describe` may throw, because a user of the raw store can write any cleanup action. */
  note(tx: TxView, describe: () => RecoveredWork): void {
    const add = () => {
      const work = describe()
      const all = this.byCollection.get(work.name)
      if (all === undefined) this.byCollection.set(work.name, [work])
      else all.push(work)
    }
    tx.onCommit({ effect: Effect.ignoreCause(Effect.sync(add)) })
  }
}
