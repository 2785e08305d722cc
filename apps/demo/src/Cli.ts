/**
 * The command line of the concordance program. Answers go to stdout, progress and skipped files to stderr, so that the
 * output of `--json` can be piped.
 */
import * as Config from "effect/Config"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Terminal from "effect/Terminal"
import * as Command from "effect/cli/Command"
import * as Backends from "@weft/backends/Backends"
import * as Sessions from "@weft/domain/Sessions"
import { render, type SearchResult } from "./SearchResult.ts"
import type { Machine } from "./cacheFile.ts"
import * as Concordance from "./Concordance.ts"
import { clusterStores } from "./Cluster.ts"
import { contend } from "./contention.ts"
import { digest, recount } from "./digest.ts"
import { flags, type Flags, LINES_SHOWN } from "./flags.ts"
import { LEASE } from "./Batches.ts"
import { plural, type Progress, view, integer } from "./Progress.ts"
import { Fleet } from "./Fleet.ts"
import { leaseMillis, Run } from "./Run.ts"
import { copyOf, fail, newStore, storeFor, type Texts, textsAt } from "./Setup.ts"
import { openStore, dashboard } from "./stores.ts"
import * as Tour from "./Tour.ts"
import { searched } from "./Words.ts"

/** Properties of the machine and the terminal. */
export interface Environment {
  /** Writes lines over the previous ones. `isLast`: they remain. Absent: no progress is shown. */
  readonly progress: ((lines: ReadonlyArray<string>, isLast: boolean) => void) | undefined
  /** Whether a user can be asked for words. */
  readonly isInteractive: boolean
  readonly machine: Machine
}

/** The texts that are indexed if the user names none. */
export interface Defaults {
  readonly short: Texts
  readonly full: Texts
}

const PROGRESS_MILLIS = 100

/** Skipped files that are listed one by one in the text output. */
const MAX_SKIPPED_SHOWN = 20

/** Shows the progress of a run until it ends. */
const withProgress = (run: Run, { progress }: Environment) => {
  if (progress === undefined) return run.execute
  const show = (isLast: boolean) =>
    Effect.map(run.now, (figures) => {
      if (isLast || figures.filesTotal > 0) progress(view(figures), isLast)
    })
  const forever = Effect.forever(Effect.andThen(show(false), Effect.sleep(PROGRESS_MILLIS)))
  return Effect.raceFirst(run.execute, forever).pipe(Effect.ensuring(show(true)))
}

const find = (input: string, limit: number) => {
  const word = searched(input)
  return word === undefined ? Effect.succeed(undefined) : Concordance.search(word, limit)
}

const noWord = (input: string) => `"${input}" is not a word: one run of letters, digits and underscores, with a letter`

const toJson = ({ files, lines, places, word }: SearchResult) => ({ word, files, lines, places })

/** Asks for words until the input ends or the user enters an empty line. */
const prompt = (limit: number) =>
  Effect.gen(function* () {
    const terminal = yield* Terminal.Terminal
    while (true) {
      yield* terminal.display("search> ")
      const input = yield* terminal.readLine
      if (input.trim() === "") return
      const result = yield* find(input, limit)
      yield* Console.log(result === undefined ? noWord(input) : render(result))
    }
  }).pipe(Effect.catchTag("QuitError", () => Effect.void))

/** Lists skipped files, but only the first ones if there are many. */
const nameSkipped = Effect.fnUntraced(function* (
  all: ReadonlyArray<{ readonly path: string; readonly reason: string }>
) {
  for (const { path, reason } of all.slice(0, MAX_SKIPPED_SHOWN)) yield* Console.error(`skipped ${path}: ${reason}`)
  const rest = all.length - MAX_SKIPPED_SHOWN
  if (rest > 0) yield* Console.error(`skipped ${integer(rest)} more (--json lists all)`)
})

/** Describes the changes since the last run. */
const describeChanges = ({ added, changed, removed }: Run["build"]["changes"]): string =>
  added + changed + removed === 0
    ? "nothing has changed since the last run"
    : `${plural(added, "file")} new, ${integer(changed)} changed, ${integer(removed)} gone`

interface Asked extends Omit<Flags, "limit" | "seed"> {
  readonly isTour: boolean
  readonly limit: number
  readonly texts: Texts
  readonly store: string
  readonly seed: number
  readonly nodes: Fleet | undefined
}

/** Runs the program on the selected store. */
const onStore = Effect.fn("Cli.onStore")(function* (asked: Asked, environment: Environment) {
  const { isTour, json, kill, limit, nodes, rename, search, seed, store, texts, workers } = asked
  if (asked.dashboard) yield* Layer.build(dashboard)
  if (isTour && !json) yield* showContention(asked)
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
    ...(isTour && { killAt: Tour.KILL_AT, leaseMillis: Tour.LEASE_MILLIS }),
    onWait: (owner) => {
      const leaseNote = `if it was killed, for at most ${LEASE}`
      process.stderr.write(`waiting for ${owner}, which is indexing this directory (${leaseNote})\n`)
    }
  })
  const progress = yield* withProgress(run, environment)
  const summary = yield* Concordance.summary()
  const words = search.map((input) => searched(input)!)
  const answers = yield* Effect.forEach(words, (word) => Concordance.search(word, limit))
  const hash = yield* digest
  const expected = kill || rename ? yield* recount(texts) : undefined
  const isRight = expected === undefined || (expected.digest === hash && expected.words === summary.words)
  if (json) yield* Console.log(JSON.stringify(inJson(asked, run, progress, { answers, hash, expected, summary })))
  if (!isRight) {
    return yield* fail(
      `the index differs from the files: it has ${summary.words} words and the digest ${hash}, not ${expected.words} and ${expected.digest}. Replay with --seed ${seed}`
    )
  }
  if (json) return
  if (isTour) {
    yield* Console.log(Tour.outcome(progress, summary))
    yield* showTypedClient(words, limit)
    yield* showSecondStore(asked, hash, environment)
    return yield* endTour(asked, environment)
  }
  yield* Console.error(describeChanges(run.build.changes))
  yield* nameSkipped(summary.skipped)
  for (const result of answers) yield* Console.log(render(result))
  yield* Console.log(
    `${integer(summary.files)} files, ${integer(summary.words)} words, ${integer(summary.postings)} postings; ` +
      `longest: ${summary.longest.path || "none"} (${integer(summary.longest.words)} words)\ndigest ${hash}`
  )
  if (expected !== undefined) yield* Console.log("       matches the one computed from the files, without Weft")
  if (search.length === 0 && environment.isInteractive) yield* prompt(limit)
}, Effect.scoped)

const showContention = Effect.fnUntraced(function* ({ processes, store, texts }: Asked) {
  yield* Console.log(Tour.contentionStep(processes))
  yield* contend(store, processes, texts, (round) => Console.log(Tour.roundLine(round)))
  yield* Console.log(`${Tour.contentionOutcome}\n${Tour.crashStep(processes)}`)
})

/** Only the tour needs the server, which takes a while to load. */
const showTypedClient = Effect.fnUntraced(function* (words: ReadonlyArray<string>, limit: number) {
  const { searchOverRpc } = yield* Effect.promise(() => import("./searchService.ts"))
  const { answers, url } = yield* searchOverRpc(words, limit)
  yield* Console.log(Tour.searchStep(url, answers, limit))
})

/** Builds the index again on another store. Fails unless it has the digest `expected`. */
const showSecondStore = Effect.fnUntraced(function* (asked: Asked, expected: string, environment: Environment) {
  const { seed, texts, workers } = asked
  const store = Tour.SECOND_STORE
  yield* Console.log(Tour.secondStoreStep(asked.store))
  const run = new Run({ ...texts, store, workers, seed, processes: 0, kills: 0, renames: 0 })
  const hash = yield* withProgress(run, environment).pipe(Effect.andThen(digest), Effect.provide(openStore(store)))
  if (hash !== expected) return yield* fail(`the index in ${store} has the digest ${hash}, not ${expected}`)
  yield* Console.log(Tour.sameIndex(hash))
})

/** On a terminal, serves the page and answers searches until the user has had enough. Otherwise says how to open it. */
const endTour = Effect.fnUntraced(function* (asked: Asked, { isInteractive }: Environment) {
  if (!isInteractive) return yield* Console.log(`${Tour.dashboardCommand(asked.store)}\n\n${Tour.nextSteps}`)
  if (!asked.dashboard) yield* Layer.build(dashboard)
  yield* Console.log(`\n${Tour.nextSteps}\n\nSearch for a word. An empty line ends the program.`)
  yield* prompt(asked.limit)
})

const inJson = (
  { kill, processes, rename, seed, store, workers }: Asked,
  run: Run,
  progress: Progress,
  found: {
    readonly hash: string
    readonly expected: Effect.Success<ReturnType<typeof recount>> | undefined
    readonly summary: Effect.Success<ReturnType<typeof Concordance.summary>>
    readonly answers: ReadonlyArray<SearchResult>
  }
) => {
  const { commits, conflicts, kills, renames, seconds, takenOver } = progress
  const events = kill || rename ? { seed, kills, takenOver, renames, expected: found.expected } : {}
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

/** The tour is a run with one kill. Options that change its details still count. */
const asTour = (given: Flags): Flags => ({
  ...given,
  processes: given.processes > 1 ? given.processes : Tour.PROCESSES,
  kill: true,
  kills: 1,
  search: given.search.length > 0 ? given.search : [Tour.WORD]
})

const handle = (defaults: Defaults, environment: Environment) =>
  Effect.fn("Cli.handle")(function* (given: Flags) {
    const wrong = given.search.find((input) => searched(input) === undefined)
    if (wrong !== undefined) return yield* fail(noWord(wrong))
    const { directory, full } = given
    if (full && Option.isSome(directory)) return yield* fail("--full indexes effect. Give it or a directory, not both.")
    const isTour = Option.isNone(directory) && given.store === "" && !full && !given.kill && !given.rename
    const asked = isTour ? asTour(given) : given
    const limit = Option.getOrElse(asked.limit, () => (isTour ? Tour.LINES_SHOWN : LINES_SHOWN))
    const named = Option.isSome(directory) ? yield* textsAt(directory.value) : defaults[full ? "full" : "short"]
    const isScenario = asked.kill || asked.rename
    const texts = asked.rename ? yield* copyOf(named) : named
    const { address, others } = asked.store === "raft" ? yield* clusterStores(asked.processes) : { others: [] }
    const store = yield* isTour ? newStore : storeFor(asked.store, texts, isScenario, environment.machine)
    // At the end their logs are deleted, so the nodes need not stop in order.
    const nodes =
      others.length === 0 ? undefined : new Fleet({ root: texts.root, fibers: asked.workers, leaseMillis }, others, 0)
    const seed = Option.isSome(asked.seed) ? asked.seed.value : yield* Random.nextIntBetween(0, 1_000_000)
    const where = `index in ${Backends.withoutPassword(store)}${isScenario ? `, seed ${seed}` : ""}`
    if (!asked.json && !isTour) yield* Console.error(where)
    // The URL selects the backend. Everything else is the same for all stores.
    const program = Effect.provide(
      onStore({ ...asked, isTour, limit, texts, store, seed, nodes }, environment),
      openStore(address ?? store)
    )
    const whole = nodes === undefined ? program : Effect.raceFirst(program, nodes.work)
    yield* withMessages(store, Effect.provideService(whole, Sessions.Lease, LEASE))
  }, Effect.scoped)

/** The tour and the scenarios make a new store for each run, and two stores end with their process. */
const canContinue = ({ directory, full, kill, rename, store }: Flags): boolean =>
  store === "" ? (Option.isSome(directory) || full) && !kill && !rename : store !== "raft" && store !== "inproc"

const afterInterruption = (given: Flags): string =>
  canContinue(given) ? "interrupted: indexed files are kept; run the same command again to continue" : "interrupted"

/** The command. Needs the services of the platform. */
export const command = (defaults: Defaults, environment: Environment) =>
  Command.make("concordance", flags(Config.String("WEFT_STORE").pipe(Config.withDefault(""))), (asked) =>
    Effect.onInterrupt(handle(defaults, environment)(asked), () => Console.error(afterInterruption(asked)))
  ).pipe(
    Command.withDescription(
      "Builds a concordance of text on a Weft store and looks up words in it. Without options, it runs a short tour."
    )
  )
