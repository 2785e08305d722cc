/**
 * Records the outcome of each commit request, so that a request that is sent again takes effect only once.
 *
 * Each session has a window of sequences [floor, floor + window). Lower sequences are forgotten and refused.
 *
 * If there are too many sessions, the least recently used are forgotten. This raises the *horizon*. An unknown session
 * may only send requests whose base is at or above it, because those can't be duplicates from a forgotten session. When
 * a session is back, this still applies to the sequences before its first one. The horizon never exceeds the store's
 * version, or new sessions could not commit at all.
 *
 * Cost: O(1) per outcome, and 8 bytes per sequence of the window in use.
 */
import type { Known, SessionView } from "../commits/Apply.ts"
import { none, type Version } from "../commits/Version.ts"

/** What a store remembers of one session. */
export interface SessionState {
  readonly name: string
  readonly floor: number
  readonly horizon: Version
  /**
   * The outcomes of the sequences from `floor` on: 0 for none, v + 1 for committed at v, -(v + 1) for rejected at v, and
   * `forgotten`.
   */
  readonly marks: ReadonlyArray<number>
}

/**
 * The mark of the sequences before the first one of a session that the store may have known before. If their base is
 * below the horizon, they may have had an outcome.
 */
export const forgotten = -0.5

/** Initial size of a window, a power of 2. It doubles while sequences stay unresolved. */
const minWindow = 16

class Session implements SessionView {
  readonly name: string
  /** Whether the store may have known this session before. Only until the first outcome is recorded. */
  private mayBeBack: boolean
  floor = 0
  /** At sequence & mask: a mark as in `SessionState`. */
  private marks = new Float64Array(minWindow)
  /** One above the highest recorded sequence. */
  private nextSequence = 0
  /** Above the base of every recorded request of this session. */
  horizon: Version = 0
  older: Session | undefined
  newer: Session | undefined

  constructor(name: string, mayBeBack: boolean) {
    this.name = name
    this.mayBeBack = mayBeBack
  }

  /** Requests arrive in about the order of their sequences. So none after the first known one is forgotten. */
  mayBeForgotten(sequence: number): boolean {
    return this.mark(sequence) === forgotten
  }

  known(sequence: number): Known | undefined {
    const mark = this.mark(sequence)
    return mark === 0 || mark === forgotten ? undefined : { committed: mark > 0, version: Math.abs(mark) - 1 }
  }

  /** Returns the raw mark of a sequence (see `marks`). */
  mark(sequence: number): number {
    return sequence < this.floor || sequence >= this.nextSequence ? 0 : this.marks[sequence & (this.marks.length - 1)]!
  }

  record(sequence: number, resolvedBelow: number, mark: number, window: number): void {
    const floor = Math.max(this.floor, resolvedBelow, sequence - window + 1)
    if (floor > this.floor) this.raiseFloor(floor)
    if (sequence < this.floor) return
    while (sequence - this.floor >= this.marks.length) this.grow()
    if (this.mayBeBack) {
      this.mayBeBack = false
      for (let s = this.floor; s < sequence; s++) this.marks[s & (this.marks.length - 1)] = forgotten
    }
    this.marks[sequence & (this.marks.length - 1)] = mark
    if (sequence >= this.nextSequence) this.nextSequence = sequence + 1
  }

  /** Returns a function that sets everything back to what it is now. */
  save(): () => void {
    const { floor, horizon, mayBeBack, nextSequence } = this
    const marks = this.marks.slice()
    return () => void Object.assign(this, { floor, horizon, marks, mayBeBack, nextSequence })
  }

  get state(): SessionState {
    const { floor, horizon, name, nextSequence } = this
    return { name, floor, horizon, marks: Array.from({ length: nextSequence - floor }, (_, i) => this.mark(floor + i)) }
  }

  restore({ floor, horizon, marks }: SessionState): void {
    this.mayBeBack = false
    this.floor = floor
    this.nextSequence = floor
    this.horizon = horizon
    for (const mark of marks) {
      while (this.nextSequence - floor >= this.marks.length) this.grow()
      this.marks[this.nextSequence++ & (this.marks.length - 1)] = mark
    }
  }

  private raiseFloor(floor: number): void {
    const end = Math.min(floor, this.nextSequence)
    if (end - this.floor >= this.marks.length) this.marks.fill(0)
    else for (let s = this.floor; s < end; s++) this.marks[s % this.marks.length] = 0
    this.floor = floor
    if (this.nextSequence < floor) this.nextSequence = floor
  }

  private grow(): void {
    const old = this.marks
    const grown = new Float64Array(old.length * 2)
    for (let s = this.floor; s < this.nextSequence; s++) grown[s % grown.length] = old[s % old.length]!
    this.marks = grown
  }
}

/** The outcomes of all sessions of a store. */
export class Outcomes {
  private readonly window: number
  private readonly maxSessions: number
  private readonly sessions = new Map<string, Session>()
  private oldest: Session | undefined
  private newest: Session | undefined
  /** Lowest base accepted from an unknown session. `none` until the first session is forgotten. */
  horizon: Version

  /** `since`: the version from which on outcomes will be recorded, if there were commits before. */
  constructor(limits: { readonly outcomesPerSession: number; readonly sessions: number }, since: Version = 0) {
    this.horizon = since
    this.window = limits.outcomesPerSession
    this.maxSessions = limits.sessions
  }

  get size(): number {
    return this.sessions.size
  }

  session(name: string): Session | undefined {
    const { newest } = this
    return newest !== undefined && newest.name === name ? newest : this.sessions.get(name)
  }

  /**
   * Records the outcome of an id. `version` is that of the reply. The base of a commit is below that version. The base
   * of any other request may be the store's current version. `tookNumber`: whether the request got a version of its
   * own.
   */
  record(
    name: string,
    sequence: number,
    resolvedBelow: number,
    committed: boolean,
    version: Version,
    tookNumber: boolean
  ): void {
    const session = this.useSession(name)
    session.record(sequence, resolvedBelow, committed ? version + 1 : -(version + 1), this.window)
    const horizon = tookNumber ? version : version + 1
    if (horizon > session.horizon) session.horizon = horizon
  }

  /**
   * Forgets the least recently used sessions beyond the limit. Call it at the end of a batch, with the store's version.
   * A session whose last request changed nothing stays until the next commit.
   */
  trim(version: Version): void {
    while (this.sessions.size > this.maxSessions && this.oldest!.horizon <= version) {
      const session = this.oldest!
      this.forget(session)
      if (session.horizon > this.horizon) this.horizon = session.horizon
    }
  }

  /**
   * Returns a function that takes back what is recorded for a session from now on. Call it before the next `trim`.
   * Cost: O(window in use).
   */
  save(name: string): () => void {
    const known = this.sessions.get(name)
    if (known !== undefined) return known.save()
    return () => {
      const session = this.sessions.get(name)
      if (session !== undefined) this.forget(session)
    }
  }

  private forget(session: Session): void {
    this.sessions.delete(session.name)
    this.unlink(session)
  }

  /** All sessions, the least recently used first. */
  get states(): ReadonlyArray<SessionState> {
    const states: Array<SessionState> = []
    for (let session = this.oldest; session !== undefined; session = session.newer) states.push(session.state)
    return states
  }

  /** Adds a session of another store as the most recently used one. */
  restore(state: SessionState): void {
    this.useSession(state.name).restore(state)
  }

  private useSession(name: string): Session {
    const { newest } = this
    if (newest !== undefined && newest.name === name) return newest
    let session = this.sessions.get(name)
    if (session === undefined) {
      session = new Session(name, this.horizon > none)
      this.sessions.set(name, session)
    } else {
      this.unlink(session)
    }
    session.older = this.newest
    if (this.newest !== undefined) this.newest.newer = session
    this.newest = session
    this.oldest ??= session
    return session
  }

  private unlink(session: Session): void {
    if (session.older === undefined) this.oldest = session.newer
    else session.older.newer = session.newer
    if (session.newer === undefined) this.newest = session.older
    else session.newer.older = session.older
    session.older = undefined
    session.newer = undefined
  }
}
