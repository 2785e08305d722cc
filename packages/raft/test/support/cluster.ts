/**
 * Three drivers in one thread, with disks in memory. Messages cross as bytes. Time passes only in `tick`, so a test is
 * the same in every run.
 */
import { decodeMessage, encodeMessage } from "../../src/core/encoding/Codec.ts"
import type { Limits, Message, Proposal, RaftOptions, StateMachine } from "../../src/core/Types.ts"
import { type Driver, type DriverOptions, type ProposeOutcome, startDriver } from "../../src/driver/Driver.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"

const ids = ["a", "b", "c"]

/** A state machine that collects its commands, and returns their count. */
export class Words implements StateMachine {
  words: Array<string> = []
  apply(command: Uint8Array): Uint8Array {
    this.words.push(Buffer.from(command).toString())
    return Buffer.from(`${this.words.length}`)
  }
  snapshot(): Uint8Array | Iterable<Uint8Array> {
    return Buffer.from(JSON.stringify(this.words))
  }
  restore(bytes: Uint8Array): void {
    this.words = JSON.parse(Buffer.from(bytes).toString())
  }
}

export const command = (word: string, fields: Partial<Proposal> = {}): Proposal => ({
  kind: "command",
  session: 0,
  sequence: 0,
  resolved: 0,
  data: Buffer.from(word),
  ...fields
})

export class Cluster<Machine extends StateMachine = Words> {
  readonly disks = new Map(ids.map((id) => [id, new MemoryDisk(id)]))
  readonly machines = new Map<string, Machine>()
  readonly drivers = new Map<string, Driver>()
  readonly fatal: Array<unknown> = []
  readonly thrown: Array<unknown> = []
  /** Messages to these nodes are lost. */
  readonly cut = new Set<string>()
  /** The transport to these nodes is full. */
  readonly full = new Set<string>()
  readonly sent: Array<Message> = []
  private readonly makeMachine: () => Machine
  private readonly raft: Partial<RaftOptions>
  private cycles: Array<() => void> = []
  private now = 0
  /** Number of cycles and deliveries so far. */
  steps = 0

  constructor(makeMachine: () => Machine, limits: Partial<Limits> = {}, raft: Partial<RaftOptions> = {}) {
    this.makeMachine = makeMachine
    this.raft = { limits, ...raft }
    for (const id of ids) this.start(id)
    this.elect()
  }

  /** Options for a first member of the cluster. */
  bootstrap(id: string): RaftOptions {
    const bootstrap = { voters: ids, outgoing: [], learners: [], learnersNext: [], addresses: {} }
    return { id, seed: ids.indexOf(id), bootstrap, now: this.now }
  }

  /** Starts a node, or starts it again from its disk. */
  start(id: string, options: Partial<DriverOptions> = {}): void {
    this.drivers.get(id)?.end()
    let started = false
    const disk = this.disks.get(id)!
    disk.crash()
    const machine = this.makeMachine()
    this.machines.set(id, machine)
    startDriver(
      {
        raft: { ...this.bootstrap(id), ...this.raft },
        machine,
        net: { send: (message) => this.send(message), flush: () => {} },
        storage: disk.open(),
        clock: { ticks: () => this.now },
        defer: (cycle) => this.cycles.push(cycle),
        probe: { fatal: (error) => this.fatal.push(error), thrown: (error) => this.thrown.push(error) },
        ...options
      },
      (driver) => {
        if (driver instanceof Error) throw driver
        this.drivers.set(id, driver)
        started = true
      }
    )
    if (!started) this.settle()
  }

  private send(message: Message): boolean {
    this.sent.push(message)
    if (this.full.has(message.to)) return false
    const bytes = encodeMessage(message)
    this.cycles.push(() => {
      if (!this.cut.has(message.to) && !this.cut.has(message.from)) {
        this.drivers.get(message.to)?.receive(decodeMessage(bytes))
      }
    })
    return true
  }

  /** Runs cycles and delivers messages until nothing is left to do. */
  settle(): void {
    for (let cycle = this.cycles.shift(); cycle !== undefined; cycle = this.cycles.shift()) {
      this.steps++
      cycle()
    }
  }

  tick(count = 1): void {
    for (; count > 0; count--) {
      this.now++
      for (const driver of this.drivers.values()) driver.tick()
      this.settle()
    }
  }

  /** Waits for a leader. */
  elect(): Driver {
    for (let ticks = 0; ticks < 200; ticks++) {
      const leader = this.leader
      if (leader !== undefined) return leader
      this.tick()
    }
    throw new Error(`no leader after 200 ticks, fatal errors: ${this.fatal.join()}`)
  }

  get leader(): Driver | undefined {
    return [...this.drivers.values()].find(({ ended, raft }) => !ended && raft.role === "leader" && raft.commit > 1)
  }

  get follower(): Driver {
    return [...this.drivers.values()].find((driver) => !driver.ended && driver !== this.leader)!
  }

  /** Proposes at a node and returns the response, or `undefined` if there is none yet. */
  propose(driver: Driver, proposal: Proposal): ProposeOutcome | undefined {
    let result: ProposeOutcome | undefined
    driver.propose(proposal, (outcome) => (result = outcome))
    this.settle()
    return result
  }
}
