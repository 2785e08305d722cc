/**
 * Makes random batches of commit requests, to compare a store with the reference store of the tests. The requests are
 * valid, outdated, repeated or dependent on each other, with every kind of check and write. The maker looks at the
 * reference store, so that many requests succeed.
 */
import type { CommitRequest, RangeCheck, ReadCheck, Reply, Write } from "../../src/core/commits/Commit.ts"
import { stampBytes } from "../../src/core/keys/KeyCodec.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import * as Version from "../../src/core/commits/Version.ts"
import type { Prng } from "../Prng.ts"
import type { Model } from "./Model.ts"
import { entryToArray, textValue } from "./values.ts"

/** Few keys, so that requests meet often. */
const keyNames = ["a", "b", "b\0", "ba", "c", "d", "n", "n1"]
const rangeBounds = ["", "a", "b", "b\0", "bb", "c", "d", "n", "o", "q", "q3", "r", "\xff"]
const appendPrefixes = ["q", "qa"]
const takePrefixes = ["q", "q", "qa", "b", "n", "t"]

/** Weights of the kinds of requests, drawn once per history. Some are zero, so rare combinations occur. */
interface Weights {
  /** Checks with an outdated version. */
  readonly stale: number
  /** Checks that depend on an earlier request of the batch. */
  readonly dependent: number
  readonly ranges: number
  /** Requests with up to 23 writes. */
  readonly manyWrites: number
  readonly takes: number
  /** Requests that are sent again. */
  readonly repeated: number
  /** Requests that only settle the outcome of an id. */
  readonly seals: number
  /** Requests that allow the store to forget earlier ids. */
  readonly resolvedBelow: number
  /** Invalid versions, numbers and dependencies. */
  readonly invalid: number
  readonly maxBatchSize: number
}

export class BatchMaker {
  private readonly model: Model
  private readonly prng: Prng
  private readonly weights: Weights
  private readonly sent: Array<CommitRequest> = []
  private readonly sequences = new Map<string, number>()
  private readonly clients: ReadonlyArray<string>
  /** Versions at which a snapshot may have been taken. */
  private readonly pastVersions: Array<Version.Version>

  constructor(model: Model, prng: Prng, name: string) {
    this.model = model
    this.prng = prng
    const weightUpTo = (max: number): number => (prng.chance(0.3) ? 0 : prng.unit() * max)
    this.weights = {
      stale: weightUpTo(0.3),
      dependent: weightUpTo(0.8),
      ranges: weightUpTo(0.5),
      manyWrites: weightUpTo(0.3),
      takes: weightUpTo(0.4),
      repeated: weightUpTo(0.3),
      seals: weightUpTo(0.1),
      resolvedBelow: weightUpTo(0.3),
      invalid: weightUpTo(0.05),
      maxBatchSize: prng.pick([1, 1, 2, 4, 8])
    }
    this.clients = ["x", "y", "z"].map((one) => `${name}-${one}`.padEnd(22, "."))
    this.pastVersions = [model.version]
  }

  /** Returns the next batch. Commit it to the model before you ask for another one. */
  nextBatch(): ReadonlyArray<CommitRequest> {
    if (this.pastVersions[this.pastVersions.length - 1] !== this.model.version)
      this.pastVersions.push(this.model.version)
    const batch: Array<CommitRequest> = []
    const count = this.prng.between(1, this.weights.maxBatchSize)
    for (let i = 0; i < count; i++) {
      const isRepeated = this.prng.chance(this.weights.repeated) && this.sent.length > 0
      const request = isRepeated ? this.prng.pick(this.sent) : this.drawRequest(batch)
      // A request that depends on its batch cannot be repeated in another one.
      const isMovable = [...request.reads, ...request.ranges].every(({ after }) => after === undefined)
      batch.push(request)
      if (!isRepeated && isMovable) this.sent.push(request)
    }
    return batch
  }

  private drawRequest(batch: ReadonlyArray<CommitRequest>): CommitRequest {
    const { prng, weights } = this
    const client = prng.pick(this.clients)
    const sequence = (this.sequences.get(client) ?? -1) + prng.between(1, 2)
    this.sequences.set(client, sequence)
    const reads = Array.from({ length: prng.below(3) }, () => this.drawReadCheck(batch))
    const ranges = prng.chance(weights.ranges) ? [this.drawRangeCheck(batch)] : []
    const writes = Array.from({ length: prng.chance(weights.manyWrites) ? prng.below(24) : prng.below(3) }, () =>
      this.drawWrite()
    )
    const isSeal = prng.chance(weights.seals)
    return {
      id: writes.length === 0 && !isSeal && prng.chance(0.7) ? undefined : { client, sequence },
      resolvedBelow: prng.chance(weights.resolvedBelow) ? Math.max(0, sequence - prng.below(6)) : 0,
      base: this.drawBase(),
      atMillis: prng.below(1_000_000),
      reads,
      ranges,
      writes,
      ...(isSeal ? { seal: true as const } : {})
    }
  }

  private drawBase(): Version.Version {
    const { prng, model } = this
    if (prng.chance(this.weights.invalid)) return prng.pick([model.version + 3, Version.nextEpoch(model.version)])
    return prng.chance(0.5) ? model.version : prng.pick(this.pastVersions)
  }

  private drawDependency(batch: ReadonlyArray<CommitRequest>): number | undefined {
    const { prng } = this
    if (batch.length === 0 || !prng.chance(this.weights.dependent)) {
      return prng.chance(this.weights.invalid) ? prng.pick([batch.length, batch.length + 1, -1, 0.5]) : undefined
    }
    return prng.chance(0.7) ? batch.length - 1 : prng.below(batch.length)
  }

  private drawReadCheck(batch: ReadonlyArray<CommitRequest>): ReadCheck {
    const { prng, model } = this
    const after = this.drawDependency(batch)
    let key = this.drawKey()
    if (after !== undefined && prng.chance(0.8)) {
      const keys = (batch[after]?.writes ?? []).flatMap((write) => ("key" in write ? [write.key] : []))
      if (keys.length > 0) key = prng.pick(keys)
    }
    const actual = model.cell(key)?.version ?? Version.none
    const version = prng.chance(this.weights.stale) ? prng.pick([Version.none, model.version, actual + 1]) : actual
    return after === undefined ? { key, version } : { key, version, after }
  }

  private drawRangeCheck(batch: ReadonlyArray<CommitRequest>): RangeCheck {
    const { prng, model } = this
    const [start, end] = this.drawBounds()
    const after = this.drawDependency(batch)
    const version = prng.chance(this.weights.stale)
      ? prng.pick([...this.pastVersions, model.version + 1])
      : model.version
    const entries = prng.chance(0.5)
      ? model.entries(start, end).map(({ cell, key }) => ({ key, version: cell.version }))
      : undefined
    if (entries !== undefined && prng.chance(this.weights.stale)) entries.pop()
    return {
      start,
      end,
      version,
      ...(after === undefined ? {} : { after }),
      ...(entries === undefined ? {} : { entries })
    }
  }

  /** Usually the start is below the end. */
  private drawBounds(): readonly [string, string] {
    const { prng } = this
    const a = prng.pick(rangeBounds)
    const b = prng.pick(rangeBounds)
    return a <= b || prng.chance(0.1) ? [a, b] : [b, a]
  }

  /** A key that may exist: a fixed name, or one that was appended. */
  private drawKey(): string {
    const { prng, model } = this
    if (!prng.chance(0.1)) return prng.pick(keyNames)
    // Guesses the key of an append in this request.
    return prng.pick(appendPrefixes) + stampBytes(Math.max(0, model.version + 1 - prng.below(4)), prng.below(2))
  }

  /** Cells go back and forth between few prefixes, some of which begin with others. */
  private drawTake(): Write {
    const { prng } = this
    const from = prng.pick(takePrefixes)
    const isInvalid = prng.chance(this.weights.invalid)
    const to = prng.pick(isInvalid ? takePrefixes : takePrefixes.filter((prefix) => prefix[0] !== from[0]))
    const limit = isInvalid ? prng.pick([0, 0.5, 1]) : prng.pick([1, 1, 2, 3, 5000])
    return { _tag: "Take", from, limit, to: prng.chance(0.2) ? undefined : to, suffix: prng.pick(["", "", "1"]) }
  }

  private drawWrite(): Write {
    const { prng } = this
    if (prng.chance(this.weights.takes)) return this.drawTake()
    const kind = prng.unit()
    if (kind < 0.35)
      return {
        _tag: "Set",
        key: this.drawKey(),
        value: prng.chance(0.3) ? fromCounter(prng.below(100)) : textValue(`v${prng.below(1000)}`)
      }
    if (kind < 0.55) return { _tag: "Delete", key: this.drawKey() }
    if (kind < 0.75) {
      const delta = prng.chance(this.weights.invalid)
        ? prng.pick([0.5, Number.MAX_SAFE_INTEGER, NaN])
        : prng.between(-3, 3)
      const key = prng.chance(0.8) ? prng.pick(["n", "n1"]) : this.drawKey()
      return prng.chance(0.6) ? { _tag: "Add", key, delta } : { _tag: "Count", key, delta, length: prng.below(4) }
    }
    if (kind < 0.9) {
      return {
        _tag: "Append",
        prefix: prng.pick(appendPrefixes),
        index: prng.below(3),
        suffix: prng.pick(["", "s"]),
        value: textValue(`i${prng.below(1000)}`)
      }
    }
    const [start, end] = this.drawBounds()
    return { _tag: "DeleteRange", start, end }
  }
}

/** Returns a reply as plain data. Values cache what was decoded from them, so equal ones may differ as objects. */
export const comparable = (reply: Reply) =>
  reply._tag === "Committed" ? { ...reply, taken: reply.taken?.map((moved) => moved.map(entryToArray)) } : reply
