/**
 * Opens a Raft log in SQLite, and runs its commands on the caller's thread or in a worker thread. On the caller's
 * thread, each call blocks the event loop until the disk is done. With a worker the loop continues, so a hung disk is
 * noticed. Both reply in the order of the commands.
 */
import { Worker } from "node:worker_threads"
import type { Entry, Restored } from "../core/Types.ts"
import { decodeBatch } from "./batchCodec.ts"
import { buffersOf, type Command, type EncodedBatch, type Reply, type CommandResult } from "./sqliteCommands.ts"
import { isFinalReason, type FailureReason } from "./FailureReason.ts"
import { openEngine, type SqliteEngine } from "./sqliteEngine.ts"
import { Failure, failureOf, isCorrupt } from "./sqliteFile.ts"
import { type FilePorts, nodePorts } from "./sqlitePorts.ts"
import { workerCode } from "./sqliteWorkerCode.ts"

export type Callback = (failure: FailureReason | undefined, value: CommandResult) => void

export interface LogThread {
  readonly restored: Restored
  readonly submit: (command: Command, callback: Callback) => void
}

/** Runs commands until one fails permanently. Runs on the thread that has the file open. */
export class CommandRunner {
  private readonly reopen: () => SqliteEngine
  private engine: SqliteEngine
  private failed: FailureReason | undefined

  constructor(engine: SqliteEngine, reopen: () => SqliteEngine) {
    this.engine = engine
    this.reopen = reopen
  }

  run(command: Command): { readonly failure: FailureReason | undefined; readonly value: CommandResult } {
    if (this.failed !== undefined) return { failure: this.failed, value: undefined }
    try {
      // After a final failure, not even `close` gets here. That is on purpose: closing would write to a disk that
      // cannot be trusted.
      if (command.op === "close") this.engine.close()
      else return { failure: undefined, value: this.runOpen(command) }
      return { failure: undefined, value: undefined }
    } catch (error) {
      return { failure: this.recordFailure(error), value: undefined }
    }
  }

  /**
   * Runs a command. If it hits a page that SQLite cannot read, opens the log again and retries the command. Opening
   * copies everything readable into a new file. In the old file, the node could not even replace the corrupted entries,
   * because SQLite must read a page to change it. Retrying is safe, because each write is a transaction, and a failed
   * one has changed nothing.
   */
  private runOpen(command: Exclude<Command, { op: "close" }>): CommandResult {
    try {
      return this.engine.run(command)
    } catch (error) {
      if (!(error instanceof Failure) || !isCorrupt(error.cause)) throw error
    }
    this.engine.close()
    this.engine = this.reopen()
    return this.engine.run(command)
  }

  /** Call it after sending the responses. If it fails, the next command reports the error. */
  runCheckpoint(): void {
    if (this.failed !== undefined) return
    try {
      this.engine.checkpoint()
    } catch (error) {
      this.recordFailure(error)
    }
  }

  private recordFailure(error: unknown): FailureReason {
    const { reason } = failureOf(error, "write")
    if (isFinalReason(reason)) this.failed = reason
    return reason
  }
}

/** Throws `Failure` if the log cannot be opened. */
export const openOnThisThread = (ports: FilePorts, file: string): LogThread => {
  const { engine, restored } = openEngine(ports, file)
  const runner = new CommandRunner(engine, () => openEngine(ports, file).engine)
  return {
    restored,
    submit: (command, callback) => {
      const { failure, value } = runner.run(command)
      callback(failure, value)
      if (command.op !== "close") runner.runCheckpoint()
    }
  }
}

/**
 * First message of the worker. After it, the worker sends one `Reply` per command. The entries are encoded, because
 * receiving them as objects would stop the event loop for seconds if there are many.
 */
export type WorkerStartMessage =
  | { readonly opened: true; readonly restored: Restored; readonly entries: ReadonlyArray<EncodedBatch> }
  | { readonly opened: false; readonly reason: FailureReason }

/** Decodes the entries batch by batch. Other callbacks run in between. */
const decodeAll = (batches: ReadonlyArray<EncodedBatch>, done: (entries: ReadonlyArray<Entry>) => void): void => {
  const entries: Array<Entry> = []
  const decode = (at: number): void => {
    const batch = batches[at]
    if (batch === undefined) return done(entries)
    for (const entry of decodeBatch(batch.body, batch.first)?.entries ?? [])
      if (entry !== undefined) entries.push(entry)
    setImmediate(decode, at + 1)
  }
  decode(0)
}

/** Starts a thread for one log. Rejects with `Failure`. */
export const openInWorker = (file: string): Promise<LogThread> =>
  new Promise((resolve, reject) => {
    if (workerCode === undefined) return resolve(openOnThisThread(nodePorts, file))
    const options = { eval: typeof workerCode === "string", workerData: { file }, name: "weft-raft-log" }
    const worker = new Worker(workerCode, options)
    const callbacks: Array<Callback> = []
    let fatalReason: FailureReason | undefined
    const failAll = (detail: string): void => {
      fatalReason ??= { _tag: "IoFailed", kind: "write", detail }
      reject(new Failure(fatalReason))
      for (const callback of callbacks.splice(0)) callback(fatalReason, undefined)
    }
    const submit = (command: Command, callback: Callback): void => {
      if (fatalReason !== undefined) return callback(fatalReason, undefined)
      callbacks.push(callback)
      worker.postMessage(command, buffersOf(command))
    }
    worker.once("message", (hello: WorkerStartMessage) => {
      if (!hello.opened) return reject(new Failure(hello.reason))
      let hasFailed = false
      worker.on("message", (replies: ReadonlyArray<Reply>) => {
        for (const reply of replies) {
          const callback = callbacks.shift()!
          if (!reply.ok) hasFailed ||= isFinalReason(reply.reason)
          if (reply.ok) callback(undefined, reply.value)
          else callback(reply.reason, undefined)
        }
        // A failed log is never closed, so its thread does not end by itself. `unref` keeps that thread from holding
        // the process alive.
        if (hasFailed && callbacks.length === 0) worker.unref()
      })
      decodeAll(hello.entries, (entries) => resolve({ restored: { ...hello.restored, entries }, submit }))
    })
    worker.on("error", (error: Error) => failAll(`the thread of the log failed: ${error.message}`))
    worker.on("exit", (code) => failAll(`the thread of the log exited with code ${code}`))
  })
