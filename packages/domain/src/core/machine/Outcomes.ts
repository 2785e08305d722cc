/**
 * Records the outcome of each commit request, so that a request that is sent again takes effect only once.
 *
 * Each client has a window of sequences, which begins at its *sequence watermark*. Lower sequences are forgotten and
 * refused.
 *
 * If there are too many clients, the store evicts (forgets) the least recently used. A request of a forgotten client
 * could then arrive again and be applied twice. So the store raises its *version watermark* above the `base` of every
 * request that it forgets, and refuses a request of an unknown client whose `base` is below the watermark. If a
 * forgotten client comes back, the same check applies to the sequences before its first new request. The version
 * watermark never exceeds the store's version, or new clients could not commit at all.
 *
 * Cost: O(1) per outcome, and 8 bytes per sequence of the window in use.
 */
import type { Known, ClientView } from "../commits/Apply.ts"
import { none, type Version } from "../commits/Version.ts"

/** What a store remembers of one client. */
export interface ClientState {
  readonly name: string
  readonly sequenceWatermark: number
  readonly versionWatermark: Version
  /**
   * The outcomes of the sequences from `sequenceWatermark` on: 0 for none, v + 1 for committed at v, -(v + 1) for
   * rejected at v, and `forgotten`.
   */
  readonly outcomeCodes: ReadonlyArray<number>
}

/**
 * The outcome code for "unknown". A client that seems new may be a client that the store has forgotten. The sequences
 * before its first recorded request get this code. A request with such a sequence is refused if its `base` is below the
 * version watermark, because it may have had an outcome already.
 */
export const forgotten = -0.5

/** Initial size of a window, a power of 2. It doubles while sequences stay unresolved. */
const minWindow = 16

class Client implements ClientView {
  readonly name: string
  /**
   * Whether the store may have known this client before, and have forgotten it. Cleared when its first outcome is
   * recorded.
   */
  private mayHaveBeenEvicted: boolean
  sequenceWatermark = 0
  /** A ring buffer with the code of each sequence (see `ClientState`), at the index `sequence` modulo its length. */
  private codes = new Float64Array(minWindow)
  /** One above the highest recorded sequence. */
  private nextSequence = 0
  /**
   * A version above the `base` of every recorded request of this client. When the client is forgotten, the store's
   * version watermark rises to it.
   */
  versionWatermark: Version = 0
  older: Client | undefined
  newer: Client | undefined

  constructor(name: string, mayHaveBeenEvicted: boolean) {
    this.name = name
    this.mayHaveBeenEvicted = mayHaveBeenEvicted
  }

  /**
   * Whether the store may have had an outcome for this sequence and lost it. Requests arrive in about the order of
   * their sequences, so this can be true only before the first sequence that was recorded for the client.
   */
  mayBeForgotten(sequence: number): boolean {
    return this.outcomeCode(sequence) === forgotten
  }

  known(sequence: number): Known | undefined {
    const code = this.outcomeCode(sequence)
    return code === 0 || code === forgotten ? undefined : { committed: code > 0, version: Math.abs(code) - 1 }
  }

  /** Returns the outcome code of a sequence (see `ClientState`). */
  outcomeCode(sequence: number): number {
    return sequence < this.sequenceWatermark || sequence >= this.nextSequence
      ? 0
      : this.codes[sequence & (this.codes.length - 1)]!
  }

  record(sequence: number, resolvedBelow: number, code: number, window: number): void {
    const sequenceWatermark = Math.max(this.sequenceWatermark, resolvedBelow, sequence - window + 1)
    if (sequenceWatermark > this.sequenceWatermark) this.raiseWatermark(sequenceWatermark)
    if (sequence < this.sequenceWatermark) return
    while (sequence - this.sequenceWatermark >= this.codes.length) this.grow()
    if (this.mayHaveBeenEvicted) {
      this.mayHaveBeenEvicted = false
      for (let s = this.sequenceWatermark; s < sequence; s++) this.codes[s & (this.codes.length - 1)] = forgotten
    }
    this.codes[sequence & (this.codes.length - 1)] = code
    if (sequence >= this.nextSequence) this.nextSequence = sequence + 1
  }

  /** Returns a function that sets everything back to what it is now. */
  save(): () => void {
    const { sequenceWatermark, versionWatermark, mayHaveBeenEvicted, nextSequence } = this
    const codes = this.codes.slice()
    return () =>
      void Object.assign(this, {
        sequenceWatermark,
        versionWatermark,
        codes,
        mayBeBack: mayHaveBeenEvicted,
        nextSequence
      })
  }

  get state(): ClientState {
    const { sequenceWatermark, versionWatermark, name, nextSequence } = this
    return {
      name,
      sequenceWatermark,
      versionWatermark,
      outcomeCodes: Array.from({ length: nextSequence - sequenceWatermark }, (_, i) =>
        this.outcomeCode(sequenceWatermark + i)
      )
    }
  }

  restore({ sequenceWatermark, versionWatermark, outcomeCodes }: ClientState): void {
    this.mayHaveBeenEvicted = false
    this.sequenceWatermark = sequenceWatermark
    this.nextSequence = sequenceWatermark
    this.versionWatermark = versionWatermark
    for (const code of outcomeCodes) {
      while (this.nextSequence - sequenceWatermark >= this.codes.length) this.grow()
      this.codes[this.nextSequence++ & (this.codes.length - 1)] = code
    }
  }

  private raiseWatermark(sequenceWatermark: number): void {
    const end = Math.min(sequenceWatermark, this.nextSequence)
    if (end - this.sequenceWatermark >= this.codes.length) this.codes.fill(0)
    else for (let s = this.sequenceWatermark; s < end; s++) this.codes[s % this.codes.length] = 0
    this.sequenceWatermark = sequenceWatermark
    if (this.nextSequence < sequenceWatermark) this.nextSequence = sequenceWatermark
  }

  private grow(): void {
    const old = this.codes
    const grown = new Float64Array(old.length * 2)
    for (let s = this.sequenceWatermark; s < this.nextSequence; s++) grown[s % grown.length] = old[s % old.length]!
    this.codes = grown
  }
}

/** The outcomes of all clients of a store. */
export class Outcomes {
  private readonly window: number
  private readonly maxClients: number
  private readonly clients = new Map<string, Client>()
  private oldest: Client | undefined
  private newest: Client | undefined
  /** Lowest base accepted from an unknown client. `none` until the first client is forgotten. */
  versionWatermark: Version

  /** If the store already has commits whose outcomes this object lacks, pass the store's version as `since`. */
  constructor(limits: { readonly outcomesPerClient: number; readonly clients: number }, since: Version = 0) {
    this.versionWatermark = since
    this.window = limits.outcomesPerClient
    this.maxClients = limits.clients
  }

  get size(): number {
    return this.clients.size
  }

  client(name: string): Client | undefined {
    const { newest } = this
    return newest !== undefined && newest.name === name ? newest : this.clients.get(name)
  }

  /**
   * Records the outcome of a request. `version` is the version in its reply, and `tookNumber` says whether the request
   * has created that version.
   *
   * The client's version watermark must end up above the request's `base`. If the request has created `version`, its
   * `base` is lower. Otherwise its `base` may equal `version`, so the watermark is one more.
   */
  record(
    name: string,
    sequence: number,
    resolvedBelow: number,
    committed: boolean,
    version: Version,
    tookNumber: boolean
  ): void {
    const client = this.useClient(name)
    client.record(sequence, resolvedBelow, committed ? version + 1 : -(version + 1), this.window)
    const versionWatermark = tookNumber ? version : version + 1
    if (versionWatermark > client.versionWatermark) client.versionWatermark = versionWatermark
  }

  /**
   * Forgets the least recently used clients beyond the limit. Call it at the end of a batch, with the store's version.
   * A client whose last request has changed nothing may have a watermark above that version. Forgetting it would raise
   * the store's watermark above the store's version, and no new client could commit. So it stays until the next commit.
   */
  trim(version: Version): void {
    while (this.clients.size > this.maxClients && this.oldest!.versionWatermark <= version) {
      const client = this.oldest!
      this.forget(client)
      if (client.versionWatermark > this.versionWatermark) this.versionWatermark = client.versionWatermark
    }
  }

  /**
   * Returns a function that rolls back what is recorded for a client from now on. Call it before the next `trim`.
   * Cost: O(window in use).
   */
  save(name: string): () => void {
    const known = this.clients.get(name)
    if (known !== undefined) return known.save()
    return () => {
      const client = this.clients.get(name)
      if (client !== undefined) this.forget(client)
    }
  }

  private forget(client: Client): void {
    this.clients.delete(client.name)
    this.unlink(client)
  }

  /** All clients, the least recently used first. */
  get states(): ReadonlyArray<ClientState> {
    const states: Array<ClientState> = []
    for (let client = this.oldest; client !== undefined; client = client.newer) states.push(client.state)
    return states
  }

  /** Adds a client of another store as the most recently used one. */
  restore(state: ClientState): void {
    this.useClient(state.name).restore(state)
  }

  private useClient(name: string): Client {
    const { newest } = this
    if (newest !== undefined && newest.name === name) return newest
    let client = this.clients.get(name)
    if (client === undefined) {
      client = new Client(name, this.versionWatermark > none)
      this.clients.set(name, client)
    } else {
      this.unlink(client)
    }
    client.older = this.newest
    if (this.newest !== undefined) this.newest.newer = client
    this.newest = client
    this.oldest ??= client
    return client
  }

  private unlink(client: Client): void {
    if (client.older === undefined) this.oldest = client.newer
    else client.older.newer = client.newer
    if (client.newer === undefined) this.newest = client.older
    else client.newer.older = client.older
    client.older = undefined
    client.newer = undefined
  }
}
