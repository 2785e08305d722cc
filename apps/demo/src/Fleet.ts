/**
 * Runs workers in separate processes, all on one store, and can kill them. A process that was killed is replaced. If a
 * process ends with an error, the run fails with its message.
 */
import { type ChildProcess, fork } from "node:child_process"
import { fileURLToPath } from "node:url"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { Draw } from "./draw.ts"
import { nothingYet, type Tally } from "./Worker.ts"

/** Maximum number of worker processes. */
export const MAX_PROCESSES = 64

/** Limit for processes killed from outside. Then the run fails. */
export const MAX_DEATHS = 100

/** Default time for a process to stop, in milliseconds. */
const STOP_MILLIS = 10_000

/** Characters of a process's error output that are kept. */
const MAX_ERROR_OUTPUT = 2_000

/** The options of a worker process. */
export const Order = Schema.Struct({
  store: Schema.String,
  root: Schema.String,
  /** Empty until a run begins. */
  run: Schema.String,
  fibers: Schema.Int,
  leaseMillis: Schema.Number
})

/** A worker process ended with an error. Killed processes are replaced instead. */
export class FleetError extends Schema.TaggedError<FleetError>()("FleetError", { message: Schema.String }) {}

/** The state of one worker process, for display. */
export interface Member {
  readonly pid: number
  readonly state: "starting" | "working" | "waiting" | "killed" | "ended"
  /** Total of all processes in this slot. */
  readonly tally: Tally
  /** The ids of the processes that died in this slot. */
  readonly dead: ReadonlyArray<number>
}

interface Slot {
  readonly store: string
  child: ChildProcess
  isReady: boolean
  isKilled: boolean
  /** Total of the processes that died in this slot. */
  before: Tally
  tally: Tally
  readonly dead: Array<number>
}

const add = (a: Tally, b: Tally): Tally => ({
  commits: a.commits + b.commits,
  conflicts: a.conflicts + b.conflicts,
  batches: b.batches,
  at: b.at
})

const program = fileURLToPath(new URL("workerProcess.ts", import.meta.url))

export class Fleet {
  kills = 0
  private deaths = 0
  private readonly slots: Array<Slot> = []
  private readonly failed = Deferred.makeUnsafe<never, FleetError>()
  private isOver = false
  private readonly order: Omit<typeof Order.Type, "run" | "store">
  private readonly stores: ReadonlyArray<string>
  private readonly stopMillis: number
  private run = ""

  /** Has one process for each name of the store. A process that does not stop within `stopMillis` is killed. */
  constructor(
    order: Omit<typeof Order.Type, "run" | "store">,
    stores: ReadonlyArray<string>,
    stopMillis = STOP_MILLIS
  ) {
    this.order = order
    this.stores = stores
    this.stopMillis = stopMillis
  }

  /** From now on, the processes take the batches of this run. */
  begin(run: string): void {
    this.run = run
    for (const { child } of this.slots) if (child.connected) child.send({ run }, () => {})
  }

  get members(): ReadonlyArray<Member> {
    const stateOf = ({ isKilled, isReady, tally }: Slot): Member["state"] => {
      if (this.isOver) return "ended"
      if (isKilled) return "killed"
      if (!isReady) return "starting"
      return tally.batches > 0 ? "working" : "waiting"
    }
    return this.slots.map((slot) => {
      const { before, child, dead, tally } = slot
      return { pid: child.pid ?? 0, state: stateOf(slot), tally: add(before, tally), dead }
    })
  }

  /** Runs the workers until it is interrupted or a process fails. Leaves no process behind. */
  get work(): Effect.Effect<never, FleetError> {
    return Effect.acquireUseRelease(
      Effect.sync(() => {
        for (const store of this.stores) this.start(store, undefined)
      }),
      () => Deferred.await(this.failed),
      () => this.stop
    )
  }

  /**
   * Kills one process at a random moment of its work. Another one replaces it. If no work is left (`isIdle`), kills a
   * waiting process.
   */
  killOne(draw: Draw, isIdle: () => boolean, maxDelayMillis: number): Effect.Effect<void> {
    const ready = () => this.slots.filter(({ isKilled, isReady }) => isReady && !isKilled)
    const working = () => ready().filter(({ tally }) => tally.batches > 0)
    // Processes with addresses of their own are nodes of a cluster, which loses its majority if two are down at once.
    const mayKill = () => new Set(this.stores).size === 1 || ready().length === this.slots.length
    const isTime = () => mayKill() && (working().length > 0 || (isIdle() && ready().length > 0))
    return Effect.gen({ self: this }, function* () {
      while (!isTime()) yield* Effect.sleep(2)
      yield* Effect.sleep(draw(maxDelayMillis))
      const some = working().length > 0 ? working() : ready()
      const victim = some[draw(some.length)]
      if (victim === undefined) return yield* this.killOne(draw, isIdle, maxDelayMillis)
      yield* Effect.callback<void>((resume) => {
        victim.isKilled = true
        victim.child.once("exit", () => resume(Effect.void))
        victim.child.kill("SIGKILL")
      })
      this.kills += 1
    })
  }

  private start(store: string, slot: Slot | undefined): void {
    const stdio: Array<"ignore" | "pipe" | "ipc"> = ["ignore", "ignore", "pipe", "ipc"]
    const order: typeof Order.Type = { ...this.order, store, run: this.run }
    const child = fork(program, [JSON.stringify(order)], { stdio, execArgv: [] })
    const fresh = { isKilled: false, isReady: false, tally: nothingYet }
    const mine: Slot = slot ?? { store, before: nothingYet, child, dead: [], ...fresh }
    Object.assign(mine, { child, ...fresh })
    if (slot === undefined) this.slots.push(mine)
    let errorOutput = ""
    child.stderr?.on("data", (data) => (errorOutput = (errorOutput + String(data)).slice(-MAX_ERROR_OUTPUT)))
    child.on("error", (error) => this.fail(`a worker process could not be started: ${error.message}`))
    child.on("message", (tally: Tally) => {
      mine.isReady = true
      mine.tally = tally
    })
    child.on("exit", (code, signal) => {
      if (this.isOver) return
      mine.before = { ...add(mine.before, mine.tally), batches: 0, at: "" }
      mine.tally = nothingYet
      if (signal === null)
        return this.fail(`worker process ${child.pid} ended with exit code ${code}: ${errorOutput.trim()}`)
      mine.dead.push(child.pid ?? 0)
      if (!mine.isKilled && ++this.deaths > MAX_DEATHS) {
        return this.fail(`${this.deaths} worker processes were killed from outside (MAX_DEATHS), the last by ${signal}`)
      }
      this.start(store, mine)
    })
  }

  private fail(message: string): void {
    Deferred.doneUnsafe(this.failed, Effect.fail(new FleetError({ message })))
  }

  private get stop(): Effect.Effect<void> {
    const ended = ({ child }: Slot) =>
      Effect.callback<void>((resume) => {
        if (child.exitCode !== null || child.signalCode !== null || child.pid === undefined) return resume(Effect.void)
        child.once("exit", () => resume(Effect.void))
        // A dying process no longer accepts messages. Its exit event will follow.
        if (child.connected) child.send("stop", () => {})
      })
    return Effect.suspend(() => {
      this.isOver = true
      return Effect.forEach(
        this.slots,
        (slot) =>
          Effect.timeoutOrElse(ended(slot), {
            duration: this.stopMillis,
            orElse: () =>
              Effect.andThen(
                Effect.sync(() => slot.child.kill("SIGKILL")),
                ended(slot)
              )
          }),
        { concurrency: "unbounded", discard: true }
      )
    })
  }
}
