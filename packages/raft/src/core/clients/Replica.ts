/**
 * Applies committed log entries to the user's state machine. Adds client sessions, which make it safe to retry a
 * command (Raft thesis, 6.3), code versions, and commands that are split over several entries. The driver calls it. Its
 * state depends on the entries only, so it is the same on all nodes.
 *
 * Guarantees:
 * - A command of a session takes effect at most once, however often it is in the log.
 * - Every retry of a command gets the same result, until the session ends or the client confirms the result.
 * - A command that fails changes nothing and does not stop the log.
 */
import { isBytes } from "../encoding/isBytes.ts"
import { joinBytes, MalformedBytes } from "../encoding/Bytes.ts"
import { type Optional, withDefaults } from "../knownOptions.ts"
import { decodeNumber } from "../membership/Configurations.ts"
import { defaultLimits, type Limits } from "../Config.ts"
import { invariant } from "../invariant.ts"
import { noData } from "../replication/Log.ts"
import {
  bytesOfResult,
  decodeHead,
  encodeSnapshot,
  type StoredResult,
  SectionReader,
  readSessions,
  type Session,
  type SnapshotHead
} from "../snapshots/SnapshotFormat.ts"
import type { Applied, Entry, Index, ChunkRestore, StateMachine } from "../Types.ts"
import { typeId } from "../typeId.ts"

/** Longest stored error message of a failed command, in characters. */
const MAX_FAILED_MESSAGE_CHARS = 1000

/**
 * The code of this process is too old for an entry or a snapshot. Any other error of a state machine only fails the
 * command. This error stops the node, because nodes with newer code do apply the entry, and this node's state would
 * differ from theirs. Its data is intact.
 */
export class ProgramTooOld extends Error {
  static readonly is = typeId(this, "ProgramTooOld")
  override readonly name: string = "ProgramTooOld"
}

/** A log entry switches to a code version that this node does not have. Install newer code. The log is unharmed. */
export class VersionUnsupported extends ProgramTooOld {
  override readonly name = "VersionUnsupported"
  readonly version: number
  constructor(version: number, supports: number, index: Index) {
    super(
      `log entry ${index} switches commands to version ${version}, but this node supports only up to ${supports}. ` +
        `It has stopped before that entry, and its data is intact. Restart it with code that supports version ${version}`
    )
    this.version = version
  }
}

export interface ReplicaOptions {
  /** Highest code version that this node can apply. */
  readonly supports?: number
  readonly limits?: Optional<Pick<Limits, "maxSessions" | "maxSessionResults" | "maxSessionBytes">>
}

/** Makes a command fail if its result is not bytes. Such a result would stop every node, or make snapshots differ. */
const requireBytes = (result: unknown): Uint8Array => {
  if (isBytes(result)) return result
  throw new TypeError("the state machine returned something that is not a Uint8Array")
}

/** Copies a result, so that later changes to its bytes by the state machine or the caller do not matter. */
const copyOf = (kept: StoredResult): StoredResult => ({ ...kept, data: new Uint8Array(kept.data) })

/**
 * Returns the message of whatever a state machine has thrown. The text is shortened and made valid Unicode, so that it
 * is the same after it was stored in a snapshot. Never throws.
 */
export const errorText = (cause: unknown): string => {
  try {
    const message = String(cause instanceof Error ? cause.message : cause)
    return message.slice(0, MAX_FAILED_MESSAGE_CHARS).toWellFormed()
  } catch {
    return "an error without a message"
  }
}

const done: Applied = { _tag: "Done" }

/**
 * Throws `VersionUnsupported` on an entry that switches to a version above `supports`. The node must then stop, not skip
 * the entry.
 */
export class Replica {
  private readonly machine: StateMachine
  private readonly supports: number
  private readonly maxSessions: number
  private readonly maxSessionResults: number
  private readonly maxSessionBytes: number
  /** In order of last use, oldest first. */
  private sessionTable = new Map<number, Session>()
  /** Bytes of the results of all sessions. */
  private resultBytes = 0
  /** The entries so far of a long command. Its last entry, of the kind `command`, has not been applied yet. */
  private fragments: Array<Entry> = []
  private appliedIndex: Index = 0
  private codeVersion = 0

  constructor(machine: StateMachine, options: ReplicaOptions = {}) {
    this.machine = machine
    this.supports = { supports: 0, ...options }.supports
    const { maxSessionBytes, maxSessionResults, maxSessions } = withDefaults(defaultLimits, options.limits)
    this.maxSessions = maxSessions
    this.maxSessionBytes = maxSessionBytes
    this.maxSessionResults = maxSessionResults
  }

  get applied(): Index {
    return this.appliedIndex
  }

  get version(): number {
    return this.codeVersion
  }

  get sessions(): number {
    return this.sessionTable.size
  }

  /** Applies the next committed entry; entries must come in order. */
  apply(entry: Entry): Applied {
    invariant(
      entry.index === this.appliedIndex + 1,
      "entries are applied in order, each once",
      () => `${entry.index} after ${this.appliedIndex}`
    )
    if (entry.kind === "version") this.checkVersion(entry)
    this.appliedIndex = entry.index
    if (entry.kind === "fragment") {
      // A deposed leader may leave the fragments of an incomplete command. The next leader's first entry is never a
      // fragment, and drops them. So all collected fragments are of one term.
      const { term } = this.fragments[0] ?? entry
      invariant(
        term === entry.term,
        "fragments of two terms never touch",
        () => `${entry.index}: ${term}, ${entry.term}`
      )
      this.fragments.push(entry)
      return done
    }
    const fragments = this.fragments
    if (fragments.length > 0) this.fragments = []
    switch (entry.kind) {
      case "command":
        return this.applyCommand(entry, fragments[0]?.term === entry.term ? fragments : [])
      case "openSession":
        return this.openSession(entry)
      case "closeSession":
        this.endSession(this.sessionTable.get(entry.session))
        return { _tag: "SessionClosed" }
      case "expireSessions":
        return this.expireSessions(decodeNumber(entry.data))
      case "version":
        this.codeVersion = Math.max(this.codeVersion, decodeNumber(entry.data))
        return { _tag: "VersionSwitched", version: this.codeVersion }
      default:
        invariant(entry.kind !== "corrupted", "a corrupted entry is never applied", () => `${entry.index}`)
        return done
    }
  }

  private checkVersion(entry: Entry): void {
    const version = decodeNumber(entry.data)
    if (version > this.supports) throw new VersionUnsupported(version, this.supports, entry.index)
  }

  private openSession(entry: Entry): Applied {
    const session = { id: entry.index, lastUsed: entry.index, resolved: 0, results: new Map(), bytes: 0 }
    this.sessionTable.set(session.id, session)
    this.endOldestSessions(session)
    return { _tag: "SessionOpened", session: entry.index }
  }

  private endSession(session: Session | undefined): void {
    if (session === undefined) return
    this.sessionTable.delete(session.id)
    this.resultBytes -= session.bytes
  }

  /** Ends the least recently used sessions beyond the limits, but never the one in use. */
  private endOldestSessions(inUse: Session): void {
    for (const oldest of this.sessionTable.values()) {
      const within = this.sessionTable.size <= this.maxSessions && this.resultBytes <= this.maxSessionBytes
      if (within || oldest === inUse) return
      this.endSession(oldest)
    }
  }

  private expireSessions(below: Index): Applied {
    let count = 0
    for (const session of this.sessionTable.values()) {
      if (session.lastUsed >= below) break
      this.endSession(session)
      count++
    }
    return { _tag: "SessionsExpired", count }
  }

  /** Runs a command, unless its session has a result for it already, has ended, or has too many results. */
  private applyCommand(entry: Entry, fragments: ReadonlyArray<Entry>): Applied {
    if (entry.session === 0) return this.toApplied(this.runCommand(entry, fragments), false)
    const session = this.sessionTable.get(entry.session)
    if (session === undefined) return { _tag: "SessionUnknown", session: entry.session }
    // Delete and set again, to move the session to the end of the order of use.
    this.sessionTable.delete(session.id)
    this.sessionTable.set(session.id, session)
    session.lastUsed = entry.index
    if (entry.resolved > session.resolved) {
      session.resolved = entry.resolved
      for (const [sequence, kept] of session.results) {
        if (sequence >= entry.resolved) continue
        session.results.delete(sequence)
        this.countResultBytes(session, -bytesOfResult(kept))
      }
    }
    if (entry.sequence < session.resolved) return { _tag: "Forgotten" }
    const known = session.results.get(entry.sequence)
    if (known !== undefined) return this.toApplied(copyOf(known), true)
    if (session.results.size >= this.maxSessionResults || session.bytes >= this.maxSessionBytes) {
      return { _tag: "TooManyOutstanding" }
    }
    const kept = this.runCommand(entry, fragments)
    session.results.set(entry.sequence, copyOf(kept))
    this.countResultBytes(session, bytesOfResult(kept))
    this.endOldestSessions(session)
    return this.toApplied(kept, false)
  }

  private countResultBytes(session: Session, bytes: number): void {
    session.bytes += bytes
    this.resultBytes += bytes
  }

  private toApplied({ data, failed, message }: StoredResult, repeated: boolean): Applied {
    return failed ? { _tag: "Failed", message, repeated } : { _tag: "Result", data, repeated }
  }

  private runCommand(entry: Entry, fragments: ReadonlyArray<Entry>): StoredResult {
    const command = fragments.length === 0 ? entry.data : joinBytes([...fragments, entry].map(({ data }) => data))
    try {
      const context = { index: entry.index, term: entry.term, version: this.codeVersion }
      const data = requireBytes(this.machine.apply(command, context))
      return { failed: false, data, message: "" }
    } catch (cause) {
      if (ProgramTooOld.is(cause)) throw cause
      return { failed: true, data: noData, message: errorText(cause) }
    }
  }

  /**
   * Returns the state and the index of the last entry in it. If the last entries applied are fragments of an incomplete
   * command, that is the entry before them, so the index may be below `applied`. Pass it to the core as
   * `SnapshotMade.index`.
   */
  snapshot(): { readonly index: Index; readonly bytes: Uint8Array } {
    const { index, chunks } = this.snapshotChunks()
    return { index, bytes: joinBytes([...chunks]) }
  }

  /** Like `snapshot`, but returns chunks, which are taken from the state machine as they are read. */
  snapshotChunks(): { readonly index: Index; readonly chunks: Iterable<Uint8Array> } {
    const index = this.fragments[0] === undefined ? this.appliedIndex : this.fragments[0].index - 1
    const state = this.machine.snapshot()
    // The sessions are copied now, because later commands change them while the chunks are still being read.
    const sessions = Array.from(this.sessionTable.values(), (session) => ({
      ...session,
      results: new Map(session.results)
    }))
    return { index, chunks: encodeSnapshot(this.codeVersion, sessions, isBytes(state) ? [state] : state) }
  }

  /** Replaces everything by a snapshot taken at `index`. */
  restore(index: Index, bytes: Uint8Array): void {
    const restore = this.restoreChunks(index)
    restore.add(bytes)
    restore.finish()
  }

  /** Like `restore`, but chunk by chunk. The bytes may be cut anywhere. Nothing changes before `finish`. */
  restoreChunks(index: Index): ChunkRestore {
    const sections = new SectionReader()
    const table = new Map<number, Session>()
    const state = this.machine.restoreChunks?.() ?? restoreWhole(this.machine)
    let head: SnapshotHead | undefined
    const take = (section: Uint8Array): void => {
      if (head === undefined) {
        head = decodeHead(section)
        if (head.codeVersion > this.supports) throw new VersionUnsupported(head.codeVersion, this.supports, index)
      } else if (table.size < head.sessions) readSessions(section, table)
      else state.add(section)
    }
    return {
      add: (bytes) => {
        sections.add(bytes)
        for (let section = sections.next(); section !== undefined; section = sections.next()) take(section)
      },
      finish: () => {
        if (head === undefined || table.size < head.sessions || !sections.isEmpty)
          throw new MalformedBytes("a snapshot", 0)
        state.finish()
        this.sessionTable = table
        this.resultBytes = 0
        for (const session of table.values()) this.resultBytes += session.bytes
        this.codeVersion = head.codeVersion
        this.fragments = []
        this.appliedIndex = index
      }
    }
  }
}

/** For a state machine that takes its state as a whole. */
const restoreWhole = (machine: StateMachine): ChunkRestore => {
  const chunks: Array<Uint8Array> = []
  return { add: (chunk) => void chunks.push(chunk), finish: () => machine.restore(joinBytes(chunks)) }
}
