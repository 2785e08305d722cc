/**
 * Simulates processes that queue for the writer lease of a file, with a simulated clock, and their shared list of
 * waiters in memory. Each must get a fair share of time slices.
 */
import { assert, describe, it } from "@effect/vitest"
import { Prng } from "@weft/domain/testing/Prng"
import {
  waiterTimeoutMillis,
  maxWaitSlices,
  holderTimeoutMillis,
  queueEntries,
  WriterQueue,
  maxSliceMillis,
  sliceMillis,
  type SharedList
} from "../../src/internal/file/WriterQueue.ts"

/** Duration of a commit, and the time that a process needs to wake up, in milliseconds. */
const commitMillis = 0.5
const wakeMillis = 0.1

class Simulation {
  now = 0
  readonly shared = new Uint32Array(2 * queueEntries)
  readonly processes: Array<Process> = []
  handOvers = 0
  stores = 0
  private readonly list: SharedList = {
    readList: (words) => words.set(this.shared),
    writeEntry: (words, entry) => {
      this.stores++
      this.shared.set(words.subarray(2 * entry, 2 * entry + 2), 2 * entry)
    },
    wakeWaiting: () => {
      this.handOvers++
      for (const process of this.processes) process.wake(this.now + wakeMillis)
    }
  }

  add(): Process {
    const process = new Process(new WriterQueue(this.list, 1000 + this.processes.length))
    this.processes.push(process)
    return process
  }

  /** Runs the processes for `millis`. `othersSeen` says whether each has noticed other writers. */
  run(millis: number, othersSeen = true): void {
    const until = this.now + millis
    for (;;) {
      const next = this.processes.reduce((first, one) => (one.nextAt < first.nextAt ? one : first))
      if (next.nextAt >= until) break
      this.now = next.nextAt
      const wait = next.queue.millisToWait(this.now, othersSeen)
      // Timers wait at least a millisecond.
      if (wait > 0) next.nextAt = this.now + Math.ceil(wait)
      else {
        next.nextAt = this.now + commitMillis
        next.queue.recordLock(next.nextAt, next.commits % next.lostEvery !== 0)
        next.committed.push(this.now)
      }
    }
    this.now = until
  }
}

class Process {
  readonly queue: WriterQueue
  nextAt = 0
  readonly committed: Array<number> = []
  // Every nth commit of this process writes nothing, as after a conflict.
  lostEvery = Infinity
  private isAlive = true

  constructor(queue: WriterQueue) {
    this.queue = queue
  }

  get commits(): number {
    return this.committed.length
  }

  /** Longest pause between two commits after `from`, in milliseconds. */
  longestPause(from: number): number {
    const times = this.committed.filter((at) => at >= from)
    return times.slice(1).reduce((longest, at, i) => Math.max(longest, at - times[i]!), 0)
  }

  wake(at: number): void {
    if (this.isAlive) this.nextAt = Math.min(this.nextAt, at)
  }

  kill(): void {
    this.isAlive = false
    this.nextAt = Infinity
  }
}

const withProcesses = (count: number): Simulation => {
  const simulation = new Simulation()
  for (let i = 0; i < count; i++) simulation.add()
  return simulation
}

describe("the writer queue", () => {
  it("a single process never waits and never writes to the list", () => {
    const simulation = withProcesses(1)
    simulation.run(1000, false)
    assert.strictEqual(simulation.processes[0]!.commits, 1000 / commitMillis)
    assert.strictEqual(simulation.stores, 0)
  })

  for (const count of [2, 4, 40]) {
    it(`${count} busy processes get equal shares, each with many commits in a row`, () => {
      const simulation = withProcesses(count)
      simulation.run(count * 1000)
      const each = simulation.processes.map(({ commits }) => commits)
      assert.isAbove(Math.min(...each) / Math.max(...each), 0.9, each.join(" "))
      const inARow = each.reduce((sum, one) => sum + one) / simulation.handOvers
      assert.isAbove(inARow, (0.8 * sliceMillis) / commitMillis)
      for (const one of simulation.processes) {
        assert.isBelow(one.longestPause(count * 100), count * (sliceMillis + 2 * commitMillis))
      }
    })
  }

  it("a new process gets the lease within one time slice", () => {
    const simulation = withProcesses(1)
    simulation.run(100, false)
    const late = simulation.add()
    late.nextAt = simulation.now
    late.queue.recordLockBusy()
    simulation.run(sliceMillis)
    assert.isAbove(late.commits, 0)
  })

  it("a time slice is extended, up to its maximum, while none of its commits succeeds", () => {
    const simulation = withProcesses(2)
    simulation.run(100)
    for (const one of simulation.processes) one.lostEvery = 1
    simulation.run(1000)
    for (const one of simulation.processes) {
      assert.isAbove(one.commits, 0.8 * (500 / commitMillis))
      assert.isBelow(one.longestPause(200), maxSliceMillis + 4 * commitMillis)
      assert.isAbove(one.longestPause(200), sliceMillis + 4 * commitMillis)
    }
  })

  it("an idle process gives up the lease immediately", () => {
    const simulation = withProcesses(3)
    simulation.run(100)
    const [holder] = simulation.processes.filter(({ queue }) => queue.hasLockedFile)
    const before = simulation.processes.map(({ commits }) => commits)
    holder!.kill()
    holder!.queue.endLease()
    assert.isFalse(holder!.queue.hasLockedFile)
    simulation.run(sliceMillis / 2)
    const after = simulation.processes.map(({ commits }) => commits)
    assert.isAbove(after.reduce((sum, one) => sum + one) - before.reduce((sum, one) => sum + one), 2)
  })

  it("a process that dies with the lease, or while it waits, is skipped", () => {
    const simulation = withProcesses(4)
    simulation.run(100)
    const holder = simulation.processes.find(({ queue }) => queue.hasLockedFile)!
    const waiter = simulation.processes.find((one) => one !== holder)!
    holder.kill()
    waiter.kill()
    const diedAt = simulation.now
    const left = simulation.processes.filter((one) => one !== holder && one !== waiter)
    simulation.run(2 * (maxWaitSlices + 2) * (sliceMillis + 4))
    for (const one of left) assert.isBelow(one.longestPause(diedAt - 50), holderTimeoutMillis + 3 * sliceMillis)
    const calmAt = simulation.now
    simulation.run(1000)
    const commits = left.reduce((sum, one) => sum + one.committed.filter((at) => at >= calmAt).length, 0)
    assert.isAbove(commits, 0.9 * (1000 / commitMillis))
  })

  it("a list with random content delays processes only for a limited time (seeds 1 to 50)", () => {
    for (let seed = 1; seed <= 50; seed++) {
      const prng = new Prng(seed)
      const simulation = withProcesses(3)
      simulation.run(50)
      for (let round = 0; round < 20; round++) {
        for (let i = 0; i < simulation.shared.length; i++) {
          if (prng.below(2) === 0) simulation.shared[i] = prng.below(2) === 0 ? prng.below(2 ** 32) : prng.below(20)
        }
        const before = simulation.processes.map(({ commits }) => commits)
        simulation.run(holderTimeoutMillis + 3 * (queueEntries * waiterTimeoutMillis + maxSliceMillis))
        simulation.processes.forEach(({ commits }, i) => assert.isAbove(commits, before[i]!, `seed ${seed}`))
      }
    }
  })
})
