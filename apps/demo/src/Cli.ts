/**
 * The command line of the concordance program. Answers go to stdout, progress and skipped files to stderr, so that the
 * output of `--json` can be piped.
 */
import * as Config from "effect/Config"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Terminal from "effect/Terminal"
import * as Command from "effect/cli/Command"
import * as Backends from "@weft/backends/Backends"
import * as Sessions from "@weft/domain/Sessions"
import { render, type Answer } from "./Answer.ts"
import type { Machine } from "./cacheFile.ts"
import * as Concordance from "./Concordance.ts"
import { clusterStores } from "./Cluster.ts"
import { digest } from "./digest.ts"
import { flags, type Flags } from "./flags.ts"
import { LEASE } from "./Batches.ts"
import { plural, type Progress, view, integer } from "./Progress.ts"
import { Fleet } from "./Fleet.ts"
import { leaseMillis, quietDigest, Run } from "./Run.ts"
import { copyOf, fail, storeFor, type Texts, textsAt } from "./Setup.ts"
import { openStore } from "./stores.ts"
import { searched } from "./Words.ts"

/** Properties of the machine and the terminal. */
export interface Environment {
  /** Writes lines over the previous ones. `isLast`: they remain. Absent: no progress is shown. */
  readonly progress: ((lines: ReadonlyArray<string>, isLast: boolean) => void) | undefined
  /** Whether a user can be asked for words. */
  readonly isInteractive: boolean
  readonly machine: Machine
}

const PROGRESS_MILLIS = 100

/** Skipped files that are listed one by one in the text output. */
const MAX_SKIPPED_SHOWN = 20

/** Shows the progress of a run until it ends. */
const withProgress = (run: Run, { progress }: Environment) => {
  if (progress === undefined) return run.execute
  const show = (isLast: boolean) => Effect.map(run.now, (figures) => progress(view(figures), isLast))
  const forever = Effect.forever(Effect.andThen(show(false), Effect.sleep(PROGRESS_MILLIS)))
  return Effect.raceFirst(run.execute, forever).pipe(Effect.ensuring(show(true)))
}

const find = (input: string, limit: number) => {
  const word = searched(input)
  return word === undefined ? Effect.succeed(undefined) : Concordance.search(word, limit)
}

const noWord = (input: string) => `"${input}" is not a word: one run of letters, digits and underscores, with a letter`

const toJson = ({ files, lines, places, word }: Answer) => ({ word, files, lines, places })

/** Asks for words until the input ends or the user enters an empty line. */
const prompt = (limit: number) =>
  Effect.gen(function* () {
    const terminal = yield* Terminal.Terminal
    while (true) {
      yield* terminal.display("search> ")
      const input = yield* terminal.readLine
      if (input.trim() === "") return
      const answer = yield* find(input, limit)
      yield* Console.log(answer === undefined ? noWord(input) : render(answer))
    }
  }).pipe(Effect.catchTag("QuitError", () => Effect.void))

/** Lists skipped files, but only the first ones if there are many. */
const nameSkipped = Effect.fnUntraced(function* (
  all: ReadonlyArray<{ readonly path: string; readonly reason: string }>
) {
  for (const { path, reason } of all.slice(0, MAX_SKIPPED_SHOWN)) yield* Console.error(`skipped ${path}: ${reason}`)
  const rest = all.length - MAX_SKIPPED_SHOWN
  if (rest > 0) yield* Console.error(`skipped ${integer(rest)} more (--json names all)`)
})

/** Describes the changes since the last run. */
const describeChanges = ({ added, changed, removed }: Run["build"]["changes"]): string =>
  added + changed + removed === 0
    ? "nothing has changed since the last run"
    : `${plural(added, "file")} new, ${integer(changed)} changed, ${integer(removed)} gone`

interface Asked extends Omit<Flags, "seed"> {
  readonly texts: Texts
  readonly store: string
  readonly seed: number
  readonly nodes: Fleet | undefined
}

/** Runs the program on the selected store. */
const onStore = Effect.fn("Cli.onStore")(function* (asked: Asked, environment: Environment) {
  const { json, kill, limit, nodes, rename, search, seed, store, texts, workers } = asked
  const isScenario = kill || rename
  const processes = asked.processes > 1 || kill ? asked.processes : 0
  const run = new Run({
    ...texts,
    store,
    workers,
    processes,
    nodes,
    kills: kill ? asked.kills : 0,
    renames: rename ? asked.renames : 0,
    seed,
    onWait: (owner) => {
      const patience = `if it was killed, for at most ${LEASE}`
      process.stderr.write(`waiting for ${owner}, which is indexing this directory (${patience})\n`)
    }
  })
  const progress = yield* withProgress(run, environment)
  const summary = yield* Concordance.summary()
  const answers = yield* Effect.forEach(search, (input) => Concordance.search(searched(input)!, limit))
  const hash = yield* digest
  const quiet = isScenario ? yield* quietDigest({ ...texts, workers }) : undefined
  if (json) yield* Console.log(JSON.stringify(inJson(asked, run, progress, { answers, hash, quiet, summary })))
  else {
    yield* Console.error(describeChanges(run.build.changes))
    yield* nameSkipped(summary.skipped)
    for (const answer of answers) yield* Console.log(render(answer))
    yield* Console.log(
      `${integer(summary.files)} files, ${integer(summary.words)} words, ${integer(summary.postings)} places of words; ` +
        `longest: ${summary.longest.path || "none"} (${integer(summary.longest.words)} words)\ndigest ${hash}`
    )
  }
  if (quiet !== undefined && quiet !== hash) {
    return yield* fail(`the digest differs from that of an undisturbed run (${quiet}). Replay with --seed ${seed}`)
  }
  if (quiet !== undefined && !json) yield* Console.log("       equals that of an undisturbed run")
  if (!json && search.length === 0 && environment.isInteractive) yield* prompt(limit)
})

const inJson = (
  { kill, processes, rename, seed, store, workers }: Asked,
  run: Run,
  progress: Progress,
  found: {
    readonly hash: string
    readonly quiet: string | undefined
    readonly summary: Effect.Success<ReturnType<typeof Concordance.summary>>
    readonly answers: ReadonlyArray<Answer>
  }
) => {
  const { commits, conflicts, kills, renames, seconds, takenOver } = progress
  const events = kill || rename ? { seed, kills, takenOver, renames, quietDigest: found.quiet } : {}
  const answers = found.answers.map(toJson)
  const { changes } = run.build
  const figures = { commits, conflicts, seconds }
  return {
    digest: found.hash,
    ...found.summary,
    store: Backends.withoutPassword(store),
    workers,
    processes,
    changes,
    ...figures,
    ...events,
    answers
  }
}

/** Turns known errors into messages for the user. */
const withMessages = <A, E, R>(store: string, self: Effect.Effect<A, E, R>) =>
  Effect.catchIf(
    self,
    (error): error is E & Error => error instanceof Error && "_tag" in error && failures.has(String(error._tag)),
    (error) =>
      fail(
        "_tag" in error && error._tag === "StoreError"
          ? `store ${Backends.withoutPassword(store)}: ${error.message}`
          : error.message
      )
  )

const failures = new Set(
  "StoreError LockError FleetError NotShared NothingToMove OtherIndex TooLittleWork PlatformError".split(" ")
)

const handle = (defaults: Texts, environment: Environment) =>
  Effect.fn("Cli.handle")(function* (asked: Flags) {
    const wrong = asked.search.find((input) => searched(input) === undefined)
    if (wrong !== undefined) return yield* fail(noWord(wrong))
    const named = Option.isNone(asked.directory) ? defaults : yield* textsAt(asked.directory.value)
    const isScenario = asked.kill || asked.rename
    const texts = asked.rename ? yield* copyOf(named) : named
    const { address, others } = asked.store === "raft" ? yield* clusterStores(asked.processes) : { others: [] }
    const store = yield* storeFor(asked.store, texts, isScenario, environment.machine)
    // At the end their logs are deleted, so the nodes need not stop in order.
    const nodes =
      others.length === 0 ? undefined : new Fleet({ root: texts.root, fibers: asked.workers, leaseMillis }, others, 0)
    const seed = Option.isSome(asked.seed) ? asked.seed.value : yield* Random.nextIntBetween(0, 1_000_000)
    if (!asked.json)
      yield* Console.error(`index in ${Backends.withoutPassword(store)}${isScenario ? `, seed ${seed}` : ""}`)
    // The URL selects the backend. Everything else is the same for all stores.
    const program = Effect.provide(
      onStore({ ...asked, texts, store, seed, nodes }, environment),
      openStore(address ?? store, asked.page)
    )
    const whole = nodes === undefined ? program : Effect.raceFirst(program, nodes.work)
    yield* withMessages(store, Effect.provideService(whole, Sessions.Lease, LEASE))
  }, Effect.scoped)

/** The command. Needs the services of the platform. */
export const command = (defaults: Texts, environment: Environment) =>
  Command.make("concordance", flags(Config.String("WEFT_STORE").pipe(Config.withDefault(""))), (asked) =>
    handle(defaults, environment)(asked)
  ).pipe(Command.withDescription("Builds a concordance of text on a Weft store and answers where words are."))
