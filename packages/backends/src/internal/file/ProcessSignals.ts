/**
 * Signals between the processes that have the same file store open, through two small files beside it.
 *
 * - After each commit, a process writes one byte to `-wake`. Processes that wait for a change watch that file. They
 *   don't watch the database itself, because its events arrive before the commit can be read.
 * - Processes queue for the writer lease. When one passes it on, it writes one byte to `-lease`, which the waiting
 *   processes watch. The list of waiting processes is in `-wake`.
 *
 * Some file systems send no events, so the store also polls.
 */
import * as fs from "node:fs"
import { tryCopyPermissions } from "./permissions.ts"
import * as SyncFailure from "./syncFailure.ts"
import { queueEntries, type SharedList } from "./WriterQueue.ts"

/** Default of `pollInterval`, in milliseconds. */
export const defaultPollMillis = 250

/**
 * A process stops watching `-wake` after this many of its own commits during which none of its callers has waited for a
 * change. Each of these commits causes a file event, which costs as much as a few commits.
 */
const maxIdleCommits = 32

/**
 * Position of the writer queue in `-wake`, and the size of an entry, in bytes. The flag for a failed sync comes before
 * the queue.
 */
const listOffset = 8
const entryBytes = 8

export interface Listeners {
  /** Called after commits of any process while something here waits for a change, and every `pollInterval`. */
  readonly changed: () => void
  /** Called when the writer lease was passed on, once this process has waited for it. */
  readonly leaseFreed: () => void
}

export class ProcessSignals implements SharedList {
  private readonly path: string
  private readonly listeners: Listeners
  private readonly wakeFile: number
  private readonly leaseFile: number
  private watcher: fs.FSWatcher | undefined
  private leaseWatcher: fs.FSWatcher | undefined
  private hasWaiters = false
  /** Own commits in a row while nothing here waited. */
  private idleCommits = 0
  private readonly timer: NodeJS.Timeout
  private readonly byte = Buffer.alloc(1)
  /**
   * What `-wake` had from `failureOffset` on when it was last read: the flag of a failed sync, and then the writer
   * queue.
   */
  private readonly words = new Uint32Array((listOffset - SyncFailure.failureOffset) / 4 + 2 * queueEntries)

  constructor(path: string, pollMillis: number, listeners: Listeners) {
    this.path = path
    this.listeners = listeners
    this.wakeFile = openSignalFile(path, "-wake", listOffset + queueEntries * entryBytes)
    this.leaseFile = openSignalFile(path, "-lease", 1)
    this.timer = setInterval(listeners.changed, pollMillis)
    this.timer.unref()
  }

  /**
   * Begins to wait for a change. This keeps the process alive: file watchers do not, so a process that only waits would
   * exit (code 13). Returns true if the watch is new. The caller must then check for changes that came before it.
   */
  awaitChange(): boolean {
    this.hasWaiters = true
    this.idleCommits = 0
    this.timer.ref()
    if (this.watcher !== undefined) return false
    this.watcher = watch(`${this.path}-wake`, this.listeners.changed)
    return true
  }

  /** Call it when nothing waits for a change any more. */
  stopAwaiting(): void {
    this.hasWaiters = false
    this.timer.unref()
  }

  /** Wakes the other processes after a commit. Writes one byte to the page cache and never syncs. */
  signalCommit(): void {
    if (!this.hasWaiters && this.watcher !== undefined && ++this.idleCommits > maxIdleCommits) {
      this.watcher.close()
      this.watcher = undefined
    }
    writeIgnoringErrors(this.wakeFile, this.byte, 0)
  }

  /** Whether any process had reported a failed sync at the last `readList` or `refresh`. */
  get hasSyncFailed(): boolean {
    return this.words[0] !== 0
  }

  /** Begins to wait for the writer lease. From now on `leaseFreed` is called. */
  awaitLease(): void {
    this.leaseWatcher ??= watch(`${this.path}-lease`, this.listeners.leaseFreed)
  }

  wakeWaiting(): void {
    writeIgnoringErrors(this.leaseFile, this.byte, 0)
  }

  readList(words: Uint32Array): void {
    if (this.refresh()) words.set(this.words.subarray(this.words.length - words.length))
  }

  /** Reads the report of a failed sync and the writer queue. Returns false if that is not possible. */
  refresh(): boolean {
    try {
      fs.readSync(this.wakeFile, this.words, 0, this.words.byteLength, SyncFailure.failureOffset)
      return true
    } catch {
      return false
    }
  }

  writeEntry(words: Uint32Array, entry: number): void {
    writeIgnoringErrors(this.wakeFile, words.subarray(2 * entry, 2 * entry + 2), listOffset + entry * entryBytes)
  }

  close(): void {
    clearInterval(this.timer)
    this.watcher?.close()
    this.leaseWatcher?.close()
    fs.closeSync(this.wakeFile)
    fs.closeSync(this.leaseFile)
  }
}

const openSignalFile = (store: string, end: string, bytes: number): number => {
  const fd = fs.openSync(store + end, fs.constants.O_RDWR | fs.constants.O_CREAT, 0o666)
  tryCopyPermissions(store + end, store)
  if (fs.fstatSync(fd).size < bytes) fs.ftruncateSync(fd, bytes)
  return fd
}

const writeIgnoringErrors = (file: number, bytes: Uint8Array | Uint32Array, at: number): void => {
  try {
    // Always overwrite the same bytes. If the file grew, the next sync would also have to write its new size.
    fs.writeSync(file, bytes, 0, bytes.byteLength, at)
  } catch {
    // A lost signal only costs time, until the next poll. A full disk must not fail a commit that has succeeded.
  }
}

const watch = (file: string, onEvent: () => void): fs.FSWatcher | undefined => {
  try {
    const watcher = fs.watch(file, { persistent: false }, onEvent)
    watcher.on("error", () => watcher.close())
    return watcher
  } catch {
    // The system has no inotify, or no watches left. Polling replaces it.
    return undefined
  }
}
