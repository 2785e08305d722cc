/**
 * Tells whether other processes have a store open, even if they have lost their file locks. When a process closes any
 * descriptor of a file, it loses all its POSIX locks on that file (fcntl(2)). So a process that reads or copies its own
 * store loses SQLite's locks. Another process would then believe it is alone, and delete the write-ahead log that the
 * first one still uses.
 *
 * Each process that opens the store therefore creates an empty file, named after itself, in the directory
 * `<store>-open`. A process rewrites or deletes a write-ahead log only if SQLite's locks and this directory both show
 * that it is alone.
 *
 * With a rollback journal, no process keeps a lock between two transactions. SQLite would let another process switch the
 * file to a write-ahead log then. So processes in that journal mode register in a directory of their own,
 * `<store>-rollback`.
 *
 * A crashed process leaves its file behind. `/proc` shows that the process is gone. Processes of another container are
 * not in `/proc`, so they update the time of their file every `touchMillis`.
 */
import { randomInt } from "node:crypto"
import * as fs from "node:fs"
import * as path from "node:path"
import { threadId } from "node:worker_threads"
import { tryCopyPermissions } from "./permissions.ts"

export type Journal = "wal" | "rollback"

/** How often a process updates its file, in milliseconds. */
const touchMillis = 5000

/** A process of another container counts as dead if it did not update its file for this long, in milliseconds. */
const deadAfterMillis = 30_000

const orUndefined = <A>(read: () => A): A | undefined => {
  try {
    return read()
  } catch {
    return undefined
  }
}

/** Returns the start time of a process in clock ticks, or `undefined` if there is no such process or no `/proc`. */
const startTimeOf = (pid: number | string): string | undefined => {
  const stat = orUndefined(() => fs.readFileSync(`/proc/${pid}/stat`, "latin1"))
  // The program's name is in parentheses and may contain anything.
  const [state, ...fields] = stat?.slice(stat.lastIndexOf(")") + 2).split(" ") ?? []
  // A zombie has no open files.
  return state === "Z" || state === "X" ? undefined : fields[18]
}

/** Identifies the boot of the machine, and the processes that can see each other. */
const bootId = orUndefined(() => fs.readFileSync("/proc/sys/kernel/random/boot_id", "latin1").slice(0, 8)) ?? "none"
const pidNamespace = orUndefined(() => fs.readlinkSync("/proc/self/ns/pid").replace(/\D/g, "")) ?? "none"
/** Identifies this process. The start time tells it from a later process with the same pid. */
export const processName = `${bootId}-${pidNamespace}-${process.pid}-${startTimeOf(process.pid) ?? "none"}`

/**
 * The number that Linux has given this thread. It is part of the file's name, because a worker thread can be ended from
 * outside, without removing its file. `/proc` then shows that the thread is gone.
 */
const systemThread = orUndefined(() => path.basename(fs.readlinkSync("/proc/thread-self"))) ?? ""

const journals: ReadonlyArray<Journal> = ["wal", "rollback"]

/** The directory of the processes that have a store open with this journal. */
const directoryOf = (file: string, journal: Journal): string => `${file}-${journal === "wal" ? "open" : journal}`

export class Presence {
  private readonly directory: string
  private readonly name = `${processName}-${threadId}-${randomInt(2 ** 32)}-${systemThread}`
  private readonly timer: NodeJS.Timeout

  /** Records that this process has the store open. Call it before SQLite opens the file. */
  constructor(file: string, journal: Journal, updateMillis = touchMillis) {
    this.directory = directoryOf(file, journal)
    this.register()
    if (fs.existsSync(file)) tryCopyPermissions(this.directory, file)
    this.timer = setInterval(() => orUndefined(() => this.touch()), updateMillis)
    this.timer.unref()
  }

  private register(tries = 100): void {
    fs.mkdirSync(this.directory, { recursive: true })
    try {
      fs.writeFileSync(path.join(this.directory, this.name), "")
    } catch (error) {
      // Another process has just removed the directory as it closed the store.
      if (tries === 0 || Object(error).code !== "ENOENT") throw error
      this.register(tries - 1)
    }
  }

  private touch(): void {
    // If this process was paused for long, another one has taken it for dead and deleted its file.
    if (fs.existsSync(path.dirname(this.directory))) this.register()
    const now = new Date()
    fs.utimesSync(path.join(this.directory, this.name), now, now)
  }

  /**
   * Records that this process no longer has the store open. Call it before the file is closed. If two processes close
   * it at the same time, at least one should find itself alone.
   */
  leave(): void {
    clearInterval(this.timer)
    orUndefined(() => fs.rmSync(path.join(this.directory, this.name), { force: true }))
    orUndefined(() => fs.rmdirSync(this.directory))
  }
}

/** Records that a thread of this process no longer has the store open. Call it if the thread was ended from outside. */
export const leaveThread = (file: string, thread: number): void => {
  for (const directory of journals.map((journal) => directoryOf(file, journal))) {
    for (const name of orUndefined(() => fs.readdirSync(directory)) ?? [])
      if (name.startsWith(`${processName}-${thread}-`)) fs.rmSync(path.join(directory, name), { force: true })
    orUndefined(() => fs.rmdirSync(directory))
  }
}

/** Whether any process has the store open, or any with this journal. Also deletes the files of dead processes. */
export const isInUse = (file: string, journal?: Journal): boolean =>
  (journal === undefined ? journals : [journal]).some((each) => {
    const directory = directoryOf(file, each)
    return (orUndefined(() => fs.readdirSync(directory)) ?? []).some((name) => {
      const presence = path.join(directory, name)
      const isLiving = isAlive(name, presence)
      if (!isLiving) orUndefined(() => fs.rmSync(presence, { force: true }))
      return isLiving
    })
  })

const isAlive = (name: string, file: string): boolean => {
  if (!name.startsWith(`${bootId}-`)) return false
  const touched = orUndefined(() => fs.statSync(file).mtimeMs)
  return !(hasEnded(name) ?? (touched === undefined || Date.now() - touched >= deadAfterMillis))
}

/**
 * Whether a process has ended. `name` begins with the `processName` of that process. If `name` also has the number of a
 * thread, the end of that thread counts, too. Returns `undefined` if the process is not visible from here, as in
 * another container.
 */
export const hasEnded = (name: string): boolean | undefined => {
  const [itsBoot, itsNamespace, pid = "", start, , , thread = pid] = name.split("-")
  const isVisible = itsBoot === bootId && itsNamespace === pidNamespace && start !== "none"
  return isVisible ? startTimeOf(pid) !== start || !fs.existsSync(`/proc/${pid}/task/${thread}`) : undefined
}
