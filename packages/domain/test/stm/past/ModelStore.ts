/** A store in memory with a few keys, and a plain copy of each state that it has had. */
import type { Entry, Range, ReadReply, Write } from "../../../src/core/commits/Commit.ts"
import type { Reads } from "../../../src/core/commits/Reads.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import type { KeySpan } from "../../../src/core/keys/Key.ts"
import { Machine } from "../../../src/core/machine/Machine.ts"
import { Value } from "../../../src/core/values/Value.ts"
import type { Prng } from "../../../testing/Prng.ts"
import { number } from "../support.ts"

export interface State {
  readonly version: Version
  readonly entries: ReadonlyArray<Entry>
}

/**
 * Each span has the keys of one collection. With so few keys, commits often change the first or the last key of a
 * range.
 */
export const spans: ReadonlyArray<KeySpan> = ["a", "b", "c"].map((name) => ({
  start: `${name}\x000`,
  end: `${name}\x008`
}))

const keyIn = ({ start }: KeySpan, index: number) => start.slice(0, -1) + index

export const drawKey = (prng: Prng, span: KeySpan) => keyIn(span, prng.below(8))

/** There are few different ranges, so a read cache often has the range that another reader asks for. */
export const drawRange = (prng: Prng, span: KeySpan): Range =>
  prng.pick([
    span,
    { ...span, limit: 2 },
    { ...span, limit: 2, reverse: true },
    { start: keyIn(span, 3), end: keyIn(span, 5) }
  ])

export const readAt = ({ entries, version }: State, { keys, ranges }: Reads): ReadReply => ({
  version,
  cells: keys.map((key) => entries.find((entry) => entry.key === key)?.cell),
  ranges: ranges.map(({ end, limit, reverse, start }) => {
    const inside = entries.filter(({ key }) => start <= key && key < end)
    return (reverse === true ? inside.reverse() : inside).slice(0, limit)
  })
})

const largeValue = new Value(new Uint8Array(2 * 1024 * 1024))

export class ModelStore {
  readonly machine: Machine
  readonly states: Array<State> = []
  private sequence = 0

  constructor(recentCommits: number) {
    this.machine = new Machine({ limits: { recentCommits } })
    this.noteState()
  }

  /** Sets or deletes some keys in one commit. No key has the same value twice. */
  change(prng: Prng, count: number): void {
    const keys = new Set(Array.from({ length: count }, () => drawKey(prng, prng.pick(spans))))
    const value = number(this.sequence + 1)
    this.commit([...keys].map((key) => (prng.chance(0.7) ? { _tag: "Set", key, value } : { _tag: "Delete", key })))
    this.noteState()
  }

  /** Sets or deletes one key. */
  write(key: string, _tag: "Set" | "Delete"): void {
    this.commit([_tag === "Set" ? { _tag, key, value: number(this.sequence + 1) } : { _tag, key }])
    this.noteState()
  }

  /** Sends half of `maxRecentBytes` through the streams of a span, in a value that no reader can see. */
  flood(span: KeySpan): void {
    const key = `${span.start} large`
    this.commit([{ _tag: "Set", key, value: largeValue }])
    this.commit([{ _tag: "Delete", key }])
    this.noteState()
  }

  noteState(): void {
    const { machine } = this
    this.states.push({ version: machine.version, entries: spans.flatMap((span) => machine.range(span)) })
  }

  /** Returns one of the last `count` states. */
  drawState(prng: Prng, count: number): State {
    return prng.pick(this.states.slice(-count))
  }

  private commit(writes: ReadonlyArray<Write>): void {
    const id = { client: "model", sequence: ++this.sequence }
    const base = this.machine.version
    const reply = this.machine.commitOne({
      id,
      resolvedBelow: id.sequence,
      base,
      atMillis: 0,
      reads: [],
      ranges: [],
      writes
    })
    if (reply._tag !== "Committed") throw new Error(`The model's commit has failed: ${JSON.stringify(reply)}`)
  }
}
