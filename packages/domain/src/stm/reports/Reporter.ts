/**
 * Writes what this process has done to the store, for the dashboard and `weft problems`. `Store.ts` starts it for an
 * engine. docs/internals/REPORTS.md has the whole picture.
 *
 * A `Tally` counts the calls under one name. Every `reportInterval`, the reporter writes all tallies as one *report*.
 * Now and then it also *rolls up*: it adds the reports of all processes to the history in the store (`rollUp.ts`).
 *
 * A report is a commit of its own that reads nothing. So it can't conflict, and a store that refuses it refuses nothing
 * else. Reporting is best effort: a report that fails is dropped.
 */
import type * as Cause from "effect/Cause"
import * as Config from "effect/Config"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Random from "effect/Random"
import type * as Scope from "effect/Scope"
import type { StoreError } from "../../backend/StoreError.ts"
import { skewInWords } from "../../backend/time/clockWarnings.ts"
import { isTestClock, monotonicMillis } from "../../backend/time/StoreClock.ts"
import { inBackground } from "../../backend/time/timers.ts"
import { Journal } from "../../core/commits/Journal.ts"
import { placeholderStamp } from "../../core/keys/KeyCodec.ts"
import { newReportsOf } from "../../core/reports/ReportCells.ts"
import * as Stats from "../../core/reports/Stats.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { isFaultWithoutName } from "./faults.ts"
import { Owner } from "./ProcessName.ts"
import { bytesWithin, type Engine, rollUp } from "./rollUp.ts"
import { Tally } from "./Tally.ts"
import { durationSyntax, millisOfText } from "../../backend/input/durations.ts"

const defaultReportMillis = 10_000

/**
 * The maximum number of names of each kind that a process counts between two reports. Further ones count as
 * `otherNames`.
 */
const maxNames = 1_000

/** `maxNames` for locks. It is lower, because the path of a lock often has the name of a user or a file. */
const maxLockNames = 32

/**
 * After each report, a process rolls up with a chance of one in this number. That needs no leader, and also works if no
 * process lives long.
 */
const reportsPerRollup = 8

/**
 * A process that has not tried a rollup for this time, in milliseconds, does so after its next report. Only rollups
 * remove expired reports, and chance alone may take months if reports are rare.
 */
const maxRollupGapMillis = 3_600_000

/** How long a store that closes waits for its last report, in milliseconds. */
const closeMillis = 500

/**
 * A server refuses the reports of a user who may only read. The process tries again after this time, in milliseconds.
 */
const deniedRetryMillis = 600_000

export class Reporter {
  private readonly engine: Engine
  private readonly reportMillis: number
  private readonly transactions = new Map<string, Tally>()
  private readonly talliesByKind = new Map<Stats.Kind, Map<string, Tally>>([["transaction", this.transactions]])
  /** The tallies for each job name, tuple name or subscription within a collection. */
  private readonly breakdowns = new Map<string, Tally>()
  /**
   * The last result of `breakdown`. Consecutive jobs often have the same name, and comparing names is cheaper than
   * building a key for `breakdowns`.
   */
  private lastBreakdown: Tally | undefined = undefined
  /** The tallies that have counted something since `sinceMillis`. */
  private active: Array<Tally> = []
  private sinceMillis = 0
  /** The report that is ready to be sent. It may wait for a commit, to join that batch (`nextCommit`). */
  private due: Stats.Report | undefined = undefined
  /** Closed while `run` waits for the outcome of a report. */
  private readonly sent = Latch.makeUnsafe(true)
  private isRunning = false
  private deniedUntilMillis = -Infinity
  /** When this process last decided to roll up, or else when it started. */
  private lastRollupMillis: number
  /** Called after a transaction has queued its commit. Set while a report waits for a commit. */
  onCommit: (() => void) | undefined = undefined

  constructor(engine: Engine, reportMillis: number) {
    this.engine = engine
    this.reportMillis = reportMillis
    this.lastRollupMillis = engine.nowMillis()
  }

  /** The name of this process in its reports. */
  get process(): string {
    const { clientId, context } = this.engine
    return (Context.get(context, Owner) ?? clientId.slice(0, 6)).slice(0, Stats.maxCharacters)
  }

  /** Returns the tally of a named transaction. */
  transaction(name: string): Tally {
    return this.transactions.get(name) ?? this.tally("transaction", name)
  }

  /** Counts the failure of an operation that has no tally, if it is a fault. */
  failed(operation: string, cause: Cause.Cause<unknown>): void {
    if (isFaultWithoutName(cause)) this.tally("unnamed", operation).call(cause)
  }

  /**
   * Returns the tally of a collection's jobs or tuples with one name, or of one subscription. Beyond `maxNames` names,
   * returns that of the whole collection.
   */
  breakdown(kind: Stats.Kind, collection: string, name: string | undefined): Tally {
    if (name === undefined) return this.tally(kind, collection)
    const last = this.lastBreakdown
    if (last?.job === name && last.name === collection && last.kind === kind) return last
    const id = `${kind} ${collection.length} ${collection}${name}`
    let tally = this.breakdowns.get(id)
    if (tally === undefined && this.breakdowns.size < maxNames)
      this.breakdowns.set(id, (tally = new Tally(kind, collection, this.onActive, name)))
    this.lastBreakdown = tally
    return tally ?? this.tally(kind, collection)
  }

  tally(kind: Stats.Kind, given: string): Tally {
    let byName = this.talliesByKind.get(kind)
    if (byName === undefined) this.talliesByKind.set(kind, (byName = new Map()))
    const name =
      byName.size < (Stats.isOfLock(kind) ? maxLockNames : maxNames) || byName.has(given) ? given : Stats.otherNames
    let tally = byName.get(name)
    if (tally === undefined) byName.set(name, (tally = new Tally(kind, name, this.onActive)))
    return tally
  }

  /**
   * Called by a tally when it first counts something. Starts `run`, so there is a timer only while there is something
   * to report.
   */
  private readonly onActive = (tally: Tally): void => {
    if (this.active.push(tally) === 1) this.sinceMillis = this.engine.nowMillis()
    if (this.isRunning || this.engine.isClosing) return
    this.isRunning = true
    this.engine.fork(this.run)
  }

  /**
   * Sends a report at the end of each period, until no tally is active. Periods end at multiples of `reportInterval`,
   * as the time steps of the history do. So each report lies within one step.
   */
  private readonly run: Effect.Effect<void> = Effect.gen({ self: this }, function* () {
    const { engine, reportMillis } = this
    while (this.active.length > 0) {
      const endMillis = (Math.floor(this.sinceMillis / reportMillis) + 1) * reportMillis
      yield* inBackground(Effect.sleep(Math.min(reportMillis, endMillis - engine.nowMillis())))
      this.due = this.take()
      if (engine.sync === undefined && this.due !== undefined) yield* this.nextCommit
      if (!(yield* this.sendDue) || !(yield* this.mustRollUp)) continue
      // All processes report at the same time. This random pause keeps them from rolling up at the same time, too.
      yield* inBackground(Effect.sleep(((yield* Random.next) * reportMillis) / 2))
      yield* Effect.ignore(rollUp(engine))
    }
    this.isRunning = false
  })

  /**
   * Waits until some transaction queues a commit, but for a quarter of `reportInterval` at most. The fiber resumes
   * synchronously inside `onCommit`. So the report joins the batch of that commit, and costs neither a round trip nor a
   * sync.
   */
  private readonly nextCommit: Effect.Effect<void> = Effect.callback<void>((resume) => {
    const end = (this.onCommit = () => {
      if (this.onCommit !== end) return
      this.onCommit = undefined
      resume(Effect.void)
    })
    this.engine.fork(Effect.map(inBackground(Effect.sleep(this.reportMillis / 4)), end))
  })

  /** Decides whether to roll up now. A process that is connected as a user of a server may not. */
  private readonly mustRollUp: Effect.Effect<boolean> = Effect.map(Random.next, (random) => {
    if (this.engine.user !== undefined) return false
    const nowMillis = this.engine.nowMillis()
    const isDue = random < 1 / reportsPerRollup || nowMillis - this.lastRollupMillis >= maxRollupGapMillis
    if (isDue) this.lastRollupMillis = nowMillis
    return isDue
  })

  /** Makes a report of the active tallies, and resets them. Evicts the tallies that were idle since the last report. */
  private take(): Stats.Report | undefined {
    const { backend, clock } = this.engine
    if (this.active.length === 0) return undefined
    const { process } = this
    const skewMillis = backend.capabilities.clock?.skewMillis
    if (skewMillis !== undefined) {
      // Each report also says how far this process's clock is from the store's.
      const tally = this.tally("clock", process)
      tally.call()
      tally.detail = skewInWords(skewMillis)
    }
    for (const byName of [this.breakdowns, ...this.talliesByKind.values()])
      for (const [name, { isActive }] of byName) isActive || byName.delete(name)
    this.lastBreakdown = undefined
    const moment = { process, atMillis: Math.floor(this.engine.nowMillis()), monotonicMillis: monotonicMillis(clock) }
    const [atMillis, tallies] = [Math.floor(this.sinceMillis), this.active.splice(0)]
    const stats = tallies.flatMap((tally) => tally.take(moment) ?? [])
    for (const tally of tallies) tally.stayActive()
    return stats.length === 0 ? undefined : { atMillis, stats }
  }

  private readonly sendDue: Effect.Effect<boolean> = Effect.suspend(() => {
    const { due } = this
    this.due = undefined
    if (due === undefined) return Effect.succeed(false)
    this.sent.closeUnsafe()
    return Effect.ensuring(this.send(due), this.sent.open)
  })

  /** Returns whether the report was stored. */
  private send(report: Stats.Report): Effect.Effect<boolean> {
    const { engine } = this
    if (engine.nowMillis() < this.deniedUntilMillis) return Effect.succeed(false)
    const journal = new Journal()
    // The store of a removed tenant has a restore marker. A report opens no collection, so it must check the marker
    // itself.
    journal.addRead(restoreMarker, undefined)
    const prefix = newReportsOf(engine.user)
    const value = Stats.toValue(report, bytesWithin(engine.limits))
    journal.append(prefix + placeholderStamp(0), { prefix, index: 0, suffix: "" }, value)
    const commit = Effect.map(
      Effect.suspend(() => engine.commitJournal(journal)),
      (version) => version !== undefined
    )
    const refused = ({ reason }: StoreError) => {
      if (reason._tag === "Denied") this.deniedUntilMillis = engine.nowMillis() + deniedRetryMillis
      return Effect.succeed(false)
    }
    // The store rejects the commit if this process has not seen the store's epoch yet. The process learns the epoch
    // from that rejection, so a second try can succeed.
    return Effect.catch(
      Effect.flatMap(commit, (isStored) => (isStored ? Effect.succeed(true) : commit)),
      refused
    )
  }

  /** Sends what is left. Otherwise a program that runs for a few seconds would never report. */
  readonly close: Effect.Effect<void> = Effect.suspend(() => {
    const [earlier, last] = [this.due, this.take()]
    const report = earlier && last ? { ...earlier, stats: [...earlier.stats, ...last.stats] } : (earlier ?? last)
    // The timer of `run` may fire before the fiber below starts, and would replace a report that is left here.
    this.due = undefined
    if (report === undefined && this.sent.isOpen()) return Effect.void
    const finish = Effect.gen({ self: this }, function* () {
      const isStored = report !== undefined && (yield* this.send(report))
      // The engine closes next, and would drop a report that is on its way.
      yield* this.sent.await
      if (isStored && (yield* this.mustRollUp)) yield* Effect.ignore(rollUp(this.engine))
    })
    return Effect.asVoid(this.engine.grace.waitUnlessDown(Effect.timeoutOption(finish, closeMillis)))
  })
}

/**
 * Returns the default of `reportInterval`. Under a `TestClock` it is 0, which switches reports off: that clock stands
 * still while a store closes, so the wait for the last report might never end.
 */
const defaultIntervalOf = Effect.fnUntraced(function* ({ clock }: Engine) {
  if (isTestClock(clock)) return 0
  const text = yield* Effect.orElseSucceed(Config.String("WEFT_REPORT_INTERVAL"), () => undefined)
  if (text === undefined) return defaultReportMillis
  const millis = millisOfText(text)
  if (Number.isSafeInteger(millis) && millis >= 0) return millis
  yield* Effect.logWarning(`Weft ignores WEFT_REPORT_INTERVAL=${text}. Use ${durationSyntax}, or 0 for no reports`)
  return defaultReportMillis
})

/** Lets an engine report until the scope ends, unless reports are switched off. */
export const startReports = (
  engine: Engine & { reporter: Reporter | undefined }
): Effect.Effect<void, never, Scope.Scope> =>
  Effect.gen(function* () {
    const reportMillis = engine.options.reportMillis ?? (yield* defaultIntervalOf(engine))
    if (reportMillis <= 0) return
    const reporter = (engine.reporter = new Reporter(engine, reportMillis))
    yield* Effect.addFinalizer(() => reporter.close)
  })
