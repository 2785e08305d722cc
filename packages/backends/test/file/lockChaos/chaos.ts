/**
 * Runs random lock operations in several processes on one file, kills some and pauses others beyond their lease, then
 * checks the file.
 */
import { fork, type ChildProcess } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { Effect, Fiber } from "effect"
import { Store } from "@weft/domain/Store"
import * as LockChaos from "@weft/domain/test/LockChaos"
import { Prng } from "@weft/domain/testing/Prng"
import * as FileBackend from "../../../src/FileBackend.ts"

export interface Options {
  readonly file: string
  readonly seed: number
  /** The minimum number of histories that end without losing their session. On a busy machine, many more lose it. */
  readonly histories: number
  readonly kills: number
  /**
   * The minimum number of pauses. A process that is paused in a commit blocks all others, so it may keep its session.
   * Then more pauses follow.
   */
  readonly pauses: number
  readonly processes: number
  /** Fibers of each process. */
  readonly fibers: number
  readonly leaseMillis: number
  /** Runs every other process with a wall clock that is off, by `faketime`. */
  readonly skewed: boolean
  readonly progress?: (report: { readonly done: number; readonly kills: number; readonly pauses: number }) => void
}

export interface Report extends LockChaos.Verdict {
  readonly histories: number
  readonly kills: number
  readonly pauses: number
  /** Processes whose wall clock was seen to be off by more than an hour. */
  readonly skewed: number
  /** Results of the histories, as reported by the processes. A killed process does not report its last few. */
  readonly tally: LockChaos.Tally
  /** How many dead sessions were removed, and how many polls the slowest removal took (limit: `LockChaos.maxPolls`). */
  readonly deadGone: number
  readonly maxPolls: number
}

/** If no process makes progress for this long, it counts as a deadlock. */
const MAX_STALL_MILLIS = 60_000

/** If one history takes this long, it counts as a deadlock. */
const MAX_HISTORY_MILLIS = 30_000

/** If pauses cost no session, the run gives up after this multiple of `pauses`. */
const MAX_PAUSES_FACTOR = 10

/** Every other process of a skewed run gets one of these. */
const skews = ["-400d", "+3h", "+2d", "-90m"] as const

/** The library of Debian's `faketime`. Its command would run between this process and the worker, so it is not used. */
const faketimeLibrary = (() => {
  try {
    return fs.globSync("/usr/lib/*/faketime/libfaketimeMT.so.1")[0]
  } catch {
    return undefined
  }
})()

export const hasFaketime = faketimeLibrary !== undefined

/** The shared memory of the library. A killed process does not delete it. */
const removeFaketime = (pid: number): void => {
  for (const name of [`faketime_shm_${pid}`, `sem.faketime_sem_${pid}`]) fs.rmSync(`/dev/shm/${name}`, { force: true })
}

const workerFile = path.join(import.meta.dirname, "worker.ts")
const pause = (millis: number) => new Promise<void>((go) => setTimeout(go, millis))

/** What a worker reports. */
interface Message {
  readonly session?: string
  readonly wall?: number
  readonly done?: number
  readonly oldestMillis?: number
  readonly tally?: LockChaos.Tally
}

class Worker {
  readonly child: ChildProcess
  readonly name: string
  readonly sessions = new Set<string>()
  isSkewed = false
  tally = LockChaos.emptyTally()
  /** The greatest age that it reported for its oldest unfinished history, in milliseconds. */
  oldestMillis = 0
  stderr = ""
  readonly exited: Promise<void>

  constructor(options: Options, name: string, index: number, onDone: (count: number) => void) {
    this.name = name
    const args = [options.file, name, options.seed * 1000 + index, options.fibers, options.leaseMillis].map(String)
    const isSkewed = options.skewed && index % 2 === 1
    const faketime = isSkewed
      ? {
          LD_PRELOAD: faketimeLibrary,
          FAKETIME: skews[(index >> 1) % skews.length],
          // Shifts only wall clocks, not monotonic ones.
          FAKETIME_DONT_FAKE_MONOTONIC: "1",
          DONT_FAKE_MONOTONIC: "1"
        }
      : {}
    this.child = fork(workerFile, args, {
      stdio: ["ignore", "ignore", "pipe", "ipc"],
      // Otherwise a short-lived process would spend half of its time loading modules.
      env: { NODE_COMPILE_CACHE: path.join(os.tmpdir(), "weft-compile-cache"), ...process.env, ...faketime }
    })
    this.child.stderr!.on("data", (data) => (this.stderr += String(data)))
    this.child.on("message", (message: Message) => {
      if (message.session !== undefined) {
        this.sessions.add(message.session)
        if (Math.abs(message.wall! - Date.now()) > 3_600_000) this.isSkewed = true
      }
      this.oldestMillis = Math.max(this.oldestMillis, message.oldestMillis ?? 0)
      if (message.tally !== undefined) this.tally = message.tally
      if (message.done !== undefined) onDone(message.done)
    })
    this.exited = new Promise((go) =>
      this.child.once("close", () => {
        if (isSkewed) removeFaketime(this.child.pid!)
        go()
      })
    )
  }

  get isReady(): boolean {
    return this.sessions.size > 0
  }
}

export const chaos = async (options: Options): Promise<Report> => {
  const random = new Prng(options.seed)
  const wrong: Array<string> = []
  const cleanups = new LockChaos.CleanupObserver()
  let done = 0
  let lastDone = performance.now()
  let started = 0
  const everyone: Array<Worker> = []
  let workers: Array<Worker> = []
  const start = () => {
    const index = started++
    const worker = new Worker(options, `w${index}`, index, (count) => {
      done += count
      lastDone = performance.now()
    })
    workers.push(worker)
    everyone.push(worker)
  }
  const isStalled = () => {
    const stuck = workers.find(({ oldestMillis }) => oldestMillis > MAX_HISTORY_MILLIS)
    if (stuck !== undefined) {
      wrong.push(`a history of ${stuck.name} has not ended after ${MAX_HISTORY_MILLIS} ms: it waits for ever`)
      return true
    }
    if (performance.now() - lastDone < MAX_STALL_MILLIS) return false
    wrong.push(`nothing was done for ${MAX_STALL_MILLIS} ms: somebody waits for ever`)
    return true
  }
  const faults = { kills: 0, pauses: 0 }
  const lost = () => everyone.reduce((count, { tally }) => count + tally.lostWaiting + tally.lostHolding, 0)
  const lacksPauses = () => faults.pauses < (lost() < options.pauses ? MAX_PAUSES_FACTOR : 1) * options.pauses
  const lacksFaults = () => faults.kills < options.kills || lacksPauses()
  const layer = Store.layer(FileBackend.layer({ path: options.file }))
  const drive = async (): Promise<void> => {
    for (let i = 0; i < options.processes; i++) start()
    const every = options.histories / Math.max(1, options.kills + options.pauses)
    while (done - lost() < options.histories || lacksFaults()) {
      await pause(5)
      if (isStalled()) break
      const early = workers.find(({ child }) => child.exitCode !== null)
      if (early !== undefined) {
        wrong.push(`${early.name} ended with ${early.child.exitCode}: ${early.stderr.slice(-2000)}`)
        break
      }
      options.progress?.({ done, ...faults })
      // Faults keep pace with the histories. The remaining ones are injected at the end.
      const isDue = lacksFaults() && done >= (faults.kills + faults.pauses + 0.5) * every
      if (!isDue || workers.some(({ isReady }) => !isReady)) continue
      const victim = random.pick(workers)
      const isKill = faults.kills < options.kills && (!lacksPauses() || random.chance(0.5))
      if (isKill) {
        faults.kills++
        victim.child.kill("SIGKILL")
        await victim.exited
        workers = workers.filter((worker) => worker !== victim)
        for (const sid of victim.sessions) cleanups.addDeadSession(sid)
        start()
      } else {
        // A process that is paused in a commit would keep all others from removing the dead in time.
        while (cleanups.remainingSessions > 0 && cleanups.mostPolls <= LockChaos.maxPolls) await pause(5)
        faults.pauses++
        victim.child.kill("SIGSTOP")
        // The pause is longer than the lease. Another process removes this session, and the process wakes up in the
        // middle of its work.
        await pause(options.leaseMillis * (2 + random.unit()))
        victim.child.kill("SIGCONT")
      }
    }
    for (const { child } of workers) if (child.exitCode === null) child.send("stop", () => {})
    const stopped = Promise.all(workers.map(({ exited }) => exited))
    lastDone = performance.now()
    while ((await Promise.race([stopped, pause(100)])) === undefined) if (isStalled()) break
    for (const { child, name, stderr } of workers) {
      if (child.exitCode !== 0) wrong.push(`${name} ended with ${child.exitCode}: ${stderr.slice(-2000)}`)
    }
  }
  try {
    const program = Effect.gen(function* () {
      const observer = yield* Effect.forkChild(cleanups.run(options.leaseMillis))
      yield* Effect.promise(drive)
      // Waits for the removal of the last dead sessions, with the same limit of polls as for the others.
      for (let i = 0; i < 2000 && cleanups.remainingSessions > 0; i++) yield* Effect.sleep(options.leaseMillis / 8)
      yield* Fiber.interrupt(observer)
      const standing = yield* LockChaos.tree.status
      if (standing.length > 0) wrong.push(`${standing.length} tickets are left in line when all are gone`)
      if (cleanups.mostPolls > LockChaos.maxPolls)
        wrong.push(`a dead session was there for ${cleanups.mostPolls} quarters of a lease`)
      if (cleanups.remainingSessions > 0) wrong.push(`${cleanups.remainingSessions} dead sessions are still there`)
      return LockChaos.validate(yield* LockChaos.entries)
    })
    const verdict = await Effect.runPromise(Effect.provide(program, layer))
    return {
      ...verdict,
      wrong: [...wrong, ...verdict.wrong],
      histories: done,
      ...faults,
      skewed: everyone.filter(({ isSkewed }) => isSkewed).length,
      tally: sum(everyone.map(({ tally }) => tally)),
      deadGone: cleanups.removedSessions,
      maxPolls: cleanups.mostPolls
    }
  } finally {
    for (const { child } of workers) child.kill("SIGKILL")
  }
}

const sum = (tallies: ReadonlyArray<LockChaos.Tally>): LockChaos.Tally => {
  const total = LockChaos.emptyTally()
  for (const tally of tallies) {
    for (const key of Object.keys(total) as Array<keyof LockChaos.Tally>) {
      total[key] = key === "longestWaitMillis" ? Math.max(total[key], tally[key]) : total[key] + tally[key]
    }
  }
  return total
}
