/**
 * A random history of processes that fill and empty key ranges of one Ceph store, so that its shards keep being split
 * and dropped. The processes pause, die and lose responses at their calls to Ceph. Pauses are counted in commits.
 *
 * The invariant: each read returns exactly the commits up to its version, among them all that were acknowledged before
 * it. After the faults, the flushes continue, each header counts its cells, and no shard stays too large or empty.
 *
 * The seed chooses the requests and the faults. The order of Ceph's responses differs from run to run.
 */
import { setImmediate as nextIteration } from "node:timers/promises"
import { assert } from "@effect/vitest"
import type { Entry, Range, ReadReply, ReadRequest, Reply, Write } from "@weft/domain/core/commits/Commit"
import { StoreError } from "@weft/domain/StoreError"
import { Prng } from "@weft/domain/testing/Prng"
import type * as CephBackend from "../../src/CephBackend.ts"
import type { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { HeadObject } from "../../src/internal/ceph/Head.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { textOf, value } from "../file/support.ts"
import { countCells, flushOf, ignoreLease, keyAt, openStore, readOf } from "./support.ts"

const processCount = 4
const shardCells = 3

/** Commits within which the shards must be in order after the faults. A flush checks one random idle shard. */
const maxCommitsToSettle = 1000

interface Process {
  readonly store: CephStore
  pausedCalls: number
  isDead: boolean
  letNextWork: () => void
  readonly death: PromiseWithResolvers<void>
}

export class ShardStress {
  /** Counts of events, which show what the history has covered. */
  readonly counts = { commits: 0, reads: 0, shards: 0, pauses: 0, lostResponses: 0, deaths: 0 }
  private readonly random: Prng
  private readonly options: CephBackend.Options
  private readonly keys: ReadonlyArray<string>
  /** The chance of each fault at a call. */
  private readonly faultRate: number
  private readonly processes = new Set<Process>()
  private readonly commits: Array<{ readonly version: number; readonly writes: ReadonlyArray<Write> }> = []
  private readonly reads: Array<{ readonly request: ReadRequest; readonly reply: ReadReply }> = []
  private readonly objects = new Set<string>()
  private readonly lateWrites: Array<Promise<unknown>> = []
  private sleepers: Array<{ readonly until: number; readonly wake: () => void }> = []
  private phase = { keys: [] as ReadonlyArray<string>, isFilling: true, until: 0 }
  private lastInLine = Promise.resolve()
  private acknowledged = 0
  private requests = 0
  private isOver = false

  constructor(seed: number, options: CephBackend.Options) {
    const random = (this.random = new Prng(seed))
    // A short log and a small cache, so that reads go to the shards.
    this.options = { ...options, shardCells, cacheBytes: 500, limits: { recentCommits: 8 } }
    this.keys = Array.from({ length: random.pick([8, 12, 16]) }, (_, i) => keyAt(i))
    this.faultRate = random.pick([0.01, 0.02, 0.03])
  }

  async run(commits: number): Promise<void> {
    const healthy = await openStore({ ...this.options, flushRows: 1 })
    try {
      const lives = Array.from({ length: processCount }, () => this.live(commits, healthy).finally(() => this.end()))
      await Promise.allSettled(lives)
      await Promise.all([...lives, ...this.lateWrites])
      await this.readAsNewcomer()
      this.checkReads()
      await this.settle(healthy)
      await this.readAsNewcomer()
      this.checkReads()
      Object.assign(this.counts, { commits: this.commits.length, reads: this.reads.length, shards: this.objects.size })
    } finally {
      await healthy.close()
    }
  }

  // Processes ---------------------------------------------------------------------------------------------------------

  /** Runs a process that commits and reads, and another one whenever it has died. */
  private async live(commits: number, healthy: CephStore): Promise<void> {
    while (!this.isOver) {
      const store = ignoreLease(await openStore({ ...this.options, flushRows: this.random.pick([1, 1, 2, 3]) }))
      const process = {
        store,
        pausedCalls: 0,
        isDead: false,
        death: Promise.withResolvers<void>(),
        letNextWork: () => {}
      }
      this.processes.add(process)
      this.disturb(process, healthy)
      const repeat = async (step: () => Promise<void>): Promise<void> => {
        try {
          while (!this.isOver && !process.isDead) await step()
        } catch (error) {
          if (process.isDead && StoreError.is(error)) return
          this.end()
          throw error
        }
      }
      const commit = async (): Promise<void> => {
        if (this.random.chance(0.9)) await this.waitForOthers(process)
        try {
          for (let left = this.random.between(1, 4); left > 0; left--) {
            await this.commit(store, this.nextWrites())
            if (this.commits.length >= commits) this.end()
            if (this.random.chance(0.8)) await flushOf(store)
          }
        } finally {
          process.letNextWork()
        }
      }
      const read = async (): Promise<void> => {
        await this.read(store, this.nextRead())
        await Promise.race([this.afterCommits(this.random.between(1, 3)), process.death.promise])
      }
      try {
        await Promise.all([repeat(commit), repeat(read)])
      } finally {
        await store.close()
        this.processes.delete(process)
      }
    }
  }

  /**
   * Waits until the previous process has done its work, or is paused. If all worked concurrently, their flushes would
   * mostly conflict, and a shard would rarely be created and dropped within one pause.
   */
  private waitForOthers(process: Process): Promise<void> {
    const before = this.lastInLine
    this.lastInLine = new Promise((resolve) => (process.letNextWork = () => resolve(before)))
    // Its flush or its read may be paused already.
    if (process.pausedCalls > 0) process.letNextWork()
    return before
  }

  private async commit(store: CephStore, writes: ReadonlyArray<Write>): Promise<void> {
    const id = { client: `client ${++this.requests}`, sequence: 1 }
    const request = { id, resolvedBelow: 1, base: store.localState.version, atMillis: 0, reads: [], ranges: [], writes }
    const reply = await new Promise<Reply>((resolve, reject) =>
      store.committer.submit([request], (replies) => (StoreError.is(replies) ? reject(replies) : resolve(replies[0]!)))
    )
    // The log has been truncated during a pause.
    if (reply._tag === "TooOld") return
    assert.ok(reply._tag === "Committed", reply._tag)
    this.commits.push({ version: reply.version, writes })
    this.acknowledged = Math.max(this.acknowledged, reply.version)
    for (const { object } of store.localState.head.shards) this.objects.add(object)
    this.wakeSleepers()
  }

  private async read(store: CephStore, request: ReadRequest): Promise<void> {
    const { acknowledged } = this
    const reply = await readOf(store, request)
    assert.isAtLeast(reply.version, acknowledged)
    this.reads.push({ request, reply })
  }

  /** For some commits, all processes fill or empty one range. The other shards are not written meanwhile. */
  private nextWrites(): ReadonlyArray<Write> {
    const { keys, random } = this
    if (this.commits.length >= this.phase.until) {
      const from = random.below(keys.length - 2)
      this.phase = {
        keys: keys.slice(from, from + random.between(3, keys.length)),
        isFilling: !this.phase.isFilling,
        until: this.commits.length + random.between(2, 8)
      }
    }
    const some = this.phase.keys.filter(() => random.chance(0.6))
    if (this.phase.isFilling && some.length > 0)
      return some.map((key) => ({ _tag: "Set", key, value: value(`${this.requests}${"+".repeat(random.below(3))}`) }))
    if (some.length > 0 && random.chance(0.3)) return some.map((key) => ({ _tag: "Delete", key }))
    return [{ _tag: "DeleteRange", start: this.phase.keys[0]!, end: `${this.phase.keys.at(-1)}\0` }]
  }

  private nextRead(): ReadRequest {
    const { keys, random } = this
    if (random.chance(0.3)) return { keys: keys.filter(() => random.chance(0.5)), ranges: [] }
    const limit = random.pick([undefined, undefined, 2])
    return { keys: [], ranges: [{ start: random.pick(["", ...keys]), end: "l", reverse: random.chance(0.5), limit }] }
  }

  // Faults ------------------------------------------------------------------------------------------------------------

  private disturb(process: Process, healthy: CephStore): void {
    const { counts, random } = this
    const { cluster } = process.store
    const strikes = (rate = this.faultRate): boolean => !this.isOver && random.chance(rate)
    const mayPause = async (rate: number): Promise<void> => {
      // One process always keeps running, or no pause would end. If that process dies, a new one replaces it.
      const isAnotherAwake = [...this.processes].some((other) => other !== process && other.pausedCalls === 0)
      if (!isAnotherAwake || !strikes(rate)) return
      counts.pauses++
      process.pausedCalls++
      process.letNextWork()
      await Promise.race([this.afterCommits(random.between(1, random.pick([5, 20, 50]))), process.death.promise])
      process.pausedCalls--
    }
    const disturbed = async <A>(object: string, call: () => Promise<A>, late?: () => Promise<A>) => {
      const isShard = object.startsWith("cells-")
      if (isShard) await mayPause(3 * this.faultRate)
      else if (object === HeadObject.object && late !== undefined) await mayPause(this.faultRate / 5)
      if (isShard && !process.isDead && strikes(this.faultRate / 20)) {
        counts.deaths++
        process.isDead = true
        process.death.resolve()
      }
      // A dead process has no effect on Ceph any more.
      if (process.isDead) return nextIteration(codes.denied)
      if (!isShard) return call()
      if (strikes()) {
        counts.lostResponses++
        const fate = random.pick(["not applied", "applied", "applied late"])
        if (fate === "applied") await call()
        if (fate === "applied late") this.lateWrites.push(this.afterCommits(random.between(1, 50)).then(late))
        return codes.timedOut
      }
      const result = await call()
      await mayPause(this.faultRate)
      return result
    }
    const [read, write, remove] = [
      cluster.read.bind(cluster),
      cluster.write.bind(cluster),
      cluster.delete.bind(cluster)
    ]
    cluster.read = (object, queries, lock) => {
      // An osd may return fewer entries than it was asked for. So tiny shards take several pages, too.
      const max = object !== HeadObject.object && random.chance(0.5) ? random.between(1, 3) : Infinity
      const capped = queries.map((query) => ("max" in query ? { ...query, max: Math.min(query.max, max) } : query))
      return disturbed(object, () => read(object, capped, lock))
    }
    cluster.write = (object, operation) =>
      disturbed(
        object,
        () => write(object, operation),
        () => healthy.cluster.write(object, operation)
      )
    cluster.delete = (object) =>
      disturbed(
        object,
        () => remove(object),
        () => healthy.cluster.delete(object)
      )
  }

  private afterCommits(count: number): Promise<void> {
    if (this.isOver) return Promise.resolve()
    return new Promise((wake) => this.sleepers.push({ until: this.commits.length + count, wake }))
  }

  private wakeSleepers(now = this.commits.length): void {
    const due = this.sleepers.filter(({ until }) => until <= now)
    this.sleepers = this.sleepers.filter(({ until }) => until > now)
    for (const { wake } of due) wake()
  }

  /** Ends the faults and the work. */
  private end(): void {
    this.isOver = true
    this.wakeSleepers(Infinity)
  }

  // The law -----------------------------------------------------------------------------------------------------------

  private async readAsNewcomer(): Promise<void> {
    const store = await openStore(this.options)
    await this.read(store, { keys: this.keys, ranges: [{ start: "k", end: "l" }] }).finally(() => store.close())
  }

  /** Commits a key that is never read, until all is flushed and no shard is too large or empty. */
  private async settle(store: CephStore): Promise<void> {
    await store.logReader.catchUpSafely()
    const { seq } = store.localState
    let sizes: ReadonlyArray<number> = []
    for (let i = 0; i < maxCommitsToSettle; i++) {
      await this.commit(store, [{ _tag: "Set", key: "z", value: value("") }])
      await flushOf(store)
      const { flushedTo, shards } = store.localState.head
      if (flushedTo < seq) continue
      sizes = await Promise.all(shards.map(({ object }) => countCells(store.cluster, object)))
      if (sizes.every((size, index) => size <= shardCells && (size > 0 || index === 0))) return
    }
    assert.fail(`The shards are not in order. Their sizes: ${sizes.join(", ")}`)
  }

  /** Replays the commits on a map, and compares each read with it at the read's version. */
  private checkReads(): void {
    const commits = this.commits.toSorted((a, b) => b.version - a.version)
    const model = new Map<string, string | undefined>()
    const inRange = ({ end, limit, reverse, start }: Range) => {
      const keys = [...model.keys()].filter((key) => start <= key && key < end).toSorted()
      return (reverse === true ? keys.toReversed() : keys).slice(0, limit).map((key) => `${key}=${model.get(key)}`)
    }
    const textsOf = (entries: ReadonlyArray<Entry>) => entries.map(({ cell, key }) => `${key}=${textOf(cell.value)}`)
    for (const { reply, request } of this.reads.toSorted((a, b) => a.reply.version - b.reply.version)) {
      while (commits.length > 0 && commits.at(-1)!.version <= reply.version) {
        for (const write of commits.pop()!.writes) {
          if (write._tag === "Set") model.set(write.key, textOf(write.value))
          else if (write._tag === "Delete") model.delete(write.key)
          else if (write._tag === "DeleteRange")
            for (const key of model.keys()) if (write.start <= key && key < write.end) model.delete(key)
        }
      }
      assert.deepStrictEqual(
        { cells: reply.cells.map((cell) => textOf(cell?.value)), ranges: reply.ranges.map(textsOf) },
        { cells: request.keys.map((key) => model.get(key)), ranges: request.ranges.map(inRange) },
        `${JSON.stringify(request)} at version ${reply.version}`
      )
    }
  }
}
