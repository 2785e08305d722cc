/**
 * A store for the model checker. It is an immutable value, and each commit returns a new one. It uses the real code for
 * transactions and commits, so a model makes exactly the commits that a program would make.
 *
 * A commit has two steps, so that other commits can come between them: `runOperation` returns the request, and
 * `applyRequest` applies it later.
 */
import { apply, type View } from "../../../src/core/commits/Apply.ts"
import type { Cell, CommitRequest, Entry, KeyChange, Range } from "../../../src/core/commits/Commit.ts"
import * as Limits from "../../../src/core/commits/Limits.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import type { Key } from "../../../src/core/keys/Key.ts"
import type { Engine } from "../../../src/stm/engine/Engine.ts"
import { Attempt } from "../../../src/stm/kernel/Attempt.ts"
import type { Reader } from "../../../src/stm/kernel/EngineParts.ts"
import type { RunningTransaction } from "../../../src/stm/kernel/RunningTransaction.ts"
import { Snapshot } from "../../../src/stm/kernel/Snapshot.ts"
import { retry, type TxView } from "../../../src/stm/kernel/TxView.ts"

const limits = Limits.make()

export class ModelStore implements View {
  readonly version: Version
  /** In key order. */
  readonly cells: ReadonlyArray<Entry>
  readonly versionWatermark = 0
  readonly limits = limits

  constructor(version: Version = 0, cells: ReadonlyArray<Entry> = []) {
    this.version = version
    this.cells = cells
  }

  cell(key: Key): Cell | undefined {
    const found = this.cells[this.indexOf(key)]
    return found?.key === key ? found.cell : undefined
  }

  entries(start: Key, end: Key): ReadonlyArray<Entry> {
    return this.cells.slice(this.indexOf(start), this.indexOf(end))
  }

  range({ end, limit, reverse, start }: Range): ReadonlyArray<Entry> {
    const entries = this.cells.slice(this.indexOf(start), this.indexOf(end))
    if (reverse === true) entries.reverse()
    return limit === undefined ? entries : entries.slice(0, limit)
  }

  /** No commits are kept. So ranges are checked by their entries. */
  changed(): undefined {
    return undefined
  }

  /** No ids are kept, because a model never sends a request twice. */
  client(): undefined {
    return undefined
  }

  /** Index of the first key that is not before `key`. */
  private indexOf(key: Key): number {
    let low = 0
    let high = this.cells.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.cells[middle]!.key < key) low = middle + 1
      else high = middle
    }
    return low
  }
}

/** The result of an operation, and the request for its commit. */
export interface OperationResult<A> {
  /** `undefined` if it waits. */
  readonly value: A
  /** Whether it waits for a change of something that it read. */
  readonly isWaiting: boolean
  readonly request: CommitRequest
}

const readerOf = (store: ModelStore): Reader => ({
  cell: (_, entry) => {
    entry.base = store.cell(entry.key)
    entry.known = true
  },
  range: (_, range) => store.range(range),
  openSnapshot: () => new Snapshot(),
  closeSnapshot: () => {}
})

const workBudget = { spend: () => {} }

// An attempt uses only the reader, the limits, the work budget and the capabilities of its engine.
const engineOf = (store: ModelStore): Engine =>
  ({ reader: readerOf(store), limits, workBudget, backend: { capabilities: {} } }) as unknown as Engine

const transactionAt = (store: ModelStore, nowMillis: number): RunningTransaction => {
  const clock = () => ({ currentTimeMillisUnsafe: () => nowMillis })
  const join = <P>(participant: P) => participant
  // An attempt uses only these members of its transaction. The model has no run loop, so no participant is called.
  return { engine: engineOf(store), options: {}, clock, find: () => undefined, join } as unknown as RunningTransaction
}

/** Runs an operation on a store. `nowMillis` is its wall clock. */
export const runOperation = <A>(
  store: ModelStore,
  operation: (tx: TxView) => A,
  nowMillis: number = 0
): OperationResult<A | undefined> => {
  const attempt = new Attempt(transactionAt(store, nowMillis))
  let value: A | undefined
  let isWaiting = false
  try {
    value = operation(attempt)
  } catch (signal) {
    if (signal !== retry) throw signal
    isWaiting = true
  }
  const { journal } = attempt
  return { value, isWaiting, request: requestOf(store, attempt, isWaiting ? [] : journal.writes()) }
}

const requestOf = ({ version }: ModelStore, { journal }: Attempt, writes: CommitRequest["writes"]): CommitRequest => ({
  id: { client: "model".padEnd(22, "-"), sequence: 0 },
  resolvedBelow: 0,
  base: version,
  atMillis: 0,
  reads: journal.readChecks(),
  ranges: journal.rangeChecks(version),
  writes
})

/**
 * A request that was not applied yet, or the reads of an operation that waits. It is stale if something that it read
 * has changed.
 */
export interface Pending {
  readonly request: CommitRequest
  readonly isStale: boolean
}

/**
 * Returns the request as it is after another commit: stale if that changed something that the request has read. A stale
 * request stays stale, even if the old value returns.
 */
export const markStale = (pending: Pending, changes: ReadonlyArray<KeyChange>): Pending => {
  if (pending.isStale) return pending
  return changes.some(({ key }) => hasRead(pending, key)) ? { ...pending, isStale: true } : pending
}

const hasRead = ({ request: { ranges, reads } }: Pending, key: Key): boolean =>
  reads.some((read) => read.key === key) || ranges.some(({ end, start }) => start <= key && key < end)

/** Returns those keys of a commit that a waiting operation has read. */
export const keysRead = (pending: Pending, changes: ReadonlyArray<KeyChange>): ReadonlyArray<Key> =>
  changes.map(({ key }) => key).filter((key) => hasRead(pending, key))

/** The store after a commit. */
export interface AppliedCommit {
  readonly store: ModelStore
  readonly version: Version
  readonly changes: ReadonlyArray<KeyChange>
}

/** Applies a request. Returns `undefined` if it conflicts. Throws if a request that is not stale fails. */
export const applyRequest = (store: ModelStore, { isStale, request }: Pending): AppliedCommit | undefined => {
  if (isStale) return undefined
  const { delta, replies } = apply(store, [request])
  const reply = replies[0]!
  if (reply._tag !== "Committed") {
    throw new Error(`a request whose read set did not change was answered ${JSON.stringify(reply)}`)
  }
  const changes = delta.commits[0]?.changes ?? []
  return { store: withChanges(store, delta.version, changes), version: reply.version, changes }
}

const withChanges = (store: ModelStore, version: Version, changes: ReadonlyArray<KeyChange>): ModelStore => {
  if (changes.length === 0) return store
  const cells: Array<Entry> = []
  let at = 0
  for (const entry of store.cells) {
    while (at < changes.length && changes[at]!.key < entry.key) pushCell(cells, changes[at++]!)
    if (at < changes.length && changes[at]!.key === entry.key) pushCell(cells, changes[at++]!)
    else cells.push(entry)
  }
  while (at < changes.length) pushCell(cells, changes[at++]!)
  return new ModelStore(version, cells)
}

const pushCell = (cells: Array<Entry>, { after: cell, key }: KeyChange): void => {
  if (cell !== undefined) cells.push({ key, cell })
}

/** Replaces each word by one character, so that the keys of states are short. */
const characters = new Map<string, string>()
const firstCharacter = 0x100
const maxCharacters = 0xf000

const characterOf = (word: string): string => {
  let character = characters.get(word)
  if (character === undefined) {
    const { size } = characters
    const [high, low] = [Math.floor(size / maxCharacters), size % maxCharacters]
    // Later words have two characters. The first of these is never a word by itself.
    character = high === 0 ? "" : String.fromCharCode(firstCharacter + maxCharacters + high)
    characters.set(word, (character += String.fromCharCode(firstCharacter + low)))
  }
  return character
}

/**
 * Writes a state as text. Versions are replaced by their rank, because states that differ only in the numbers have the
 * same future. At most 256 different versions.
 */
export const canonicalText = (words: ReadonlyArray<string | Version>): string => {
  const versions = words.filter((word) => typeof word === "number")
  const ranks = new Map([...new Set(versions)].sort((a, b) => a - b).map((version, rank) => [version, rank]))
  if (ranks.size > firstCharacter) throw new RangeError(`a state has ${ranks.size} versions, at most ${firstCharacter}`)
  let text = ""
  for (const word of words) text += typeof word === "number" ? String.fromCharCode(ranks.get(word)!) : characterOf(word)
  return text
}
