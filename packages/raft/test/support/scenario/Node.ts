/**
 * One node in a scenario that is written as text (`Scenario.ts`): the Raft protocol core on a disk of plain values. It
 * does its work in the same order as the real driver, and prints each step. Its state machine is a list of commands,
 * and answers a command with the new length of the list.
 */
import { Raft } from "../../../src/core/Raft.ts"
import {
  renderEntry,
  renderEvent,
  renderMessage,
  renderPersist,
  renderRead,
  renderReply,
  renderView
} from "../Render.ts"
import { Replica } from "../../../src/core/clients/Replica.ts"
import {
  defaultLimits,
  emptyRestored,
  type Applied,
  type Entry,
  type HardState,
  type Input,
  type Message,
  type Output,
  type PersistWork,
  type ChunkReadWanted,
  type RaftOptions,
  type Restored,
  type SnapshotMeta,
  type StateMachine
} from "../../../src/core/Types.ts"

const text = new TextDecoder()
const bytes = new TextEncoder()

class ListMachine implements StateMachine {
  list: Array<string> = []
  apply(command: Uint8Array): Uint8Array {
    const word = text.decode(command)
    if (word === "fail") throw new Error("the command says so")
    this.list.push(word.length > 20 ? `${word.slice(0, 8)}..${word.length}` : word)
    return bytes.encode(String(this.list.length))
  }
  snapshot(): Uint8Array {
    return bytes.encode(JSON.stringify(this.list))
  }
  restore(state: Uint8Array): void {
    this.list = JSON.parse(text.decode(state)) as Array<string>
  }
}

/** The durable contents of the disk. */
interface DiskImage {
  hardState: HardState
  entries: Map<number, Entry>
  last: number
  snapshot: { readonly meta: SnapshotMeta; readonly bytes: Uint8Array } | undefined
}

const emptyImage = (): DiskImage => ({
  hardState: emptyRestored.hardState,
  entries: new Map(),
  last: 0,
  snapshot: undefined
})

const copy = (image: DiskImage): DiskImage => ({ ...image, entries: new Map(image.entries) })

const renderApplied = (applied: Applied): string => {
  switch (applied._tag) {
    case "Result":
      return `${text.decode(applied.data)}${applied.repeated ? " (repeated)" : ""}`
    case "Failed":
      return `failed: ${applied.message}${applied.repeated ? " (repeated)" : ""}`
    case "SessionOpened":
      return `session ${applied.session} opened`
    case "SessionsExpired":
      return `${applied.count} sessions expired`
    case "VersionSwitched":
      return `version ${applied.version}`
    case "SessionUnknown":
      return `session ${applied.session} unknown`
    default:
      return applied._tag
  }
}

export type Disk = "auto" | "hold"

export class ScenarioNode {
  readonly id: string
  raft: Raft | undefined
  machine = new ListMachine()
  replica = new Replica(this.machine)
  now = 0
  disk: Disk = "auto"
  holdSnapshots = false
  private readonly options: RaftOptions
  private image = emptyImage()
  private backup: DiskImage | undefined
  private corrupted = new Set<number>()
  private snapshotCorrupted = false
  private tailKnown = true
  private inFlight: Array<PersistWork> = []
  private arriving: Array<Uint8Array> = []
  private readonly send: (message: Message) => void
  private readonly print: (line: string) => void

  constructor(options: RaftOptions, send: (message: Message) => void, print: (line: string) => void) {
    this.id = options.id
    this.options = options
    this.send = send
    this.print = (line) => print(`${this.id}: ${line}`)
    this.start()
    // The scenario begins after the first election timeout, during which a newly started node grants no votes.
    this.now = options.limits?.electionTicks ?? defaultLimits.electionTicks
    this.step({ _tag: "Clock", now: this.now })
  }

  /** Starts or restarts the node from its durable state. */
  start(): void {
    const restored = this.restored()
    this.raft = new Raft({ ...this.options, now: this.now }, restored)
    this.machine = new ListMachine()
    const { limits, supports } = this.options
    this.replica = new Replica(this.machine, {
      ...(supports === undefined ? {} : { supports }),
      ...(limits === undefined ? {} : { limits })
    })
    const { snapshot } = this.image
    if (snapshot !== undefined && !this.snapshotCorrupted) this.replica.restore(snapshot.meta.index, snapshot.bytes)
    this.runCycle()
  }

  private restored(): Restored {
    const { entries, hardState, last, snapshot } = this.image
    if (entries.size === 0 && snapshot === undefined && hardState.term === 0) return emptyRestored
    const whole = [...entries.values()].filter(({ index }) => !this.corrupted.has(index))
    const tail = entries.get(last)
    return {
      hardState,
      snapshot: snapshot?.meta,
      snapshotCorrupted: this.snapshotCorrupted,
      entries: whole.sort((x, y) => x.index - y.index),
      corrupted: [...this.corrupted].sort((x, y) => x - y).map((index) => ({ from: index, to: index })),
      tail: this.tailKnown && tail !== undefined ? { index: tail.index, term: tail.term } : undefined
    }
  }

  /** Ends the process. The first `kept` writes in flight had reached the disk. */
  crash(kept: number): void {
    for (const work of this.inFlight.slice(0, kept)) this.store(work)
    this.inFlight = []
    this.raft = undefined
  }

  backUp(): void {
    this.backup = copy(this.image)
  }

  restoreBackup(): void {
    if (this.backup === undefined) throw new Error(`no backup of ${this.id}`)
    this.image = copy(this.backup)
  }

  loseDisk(): void {
    this.image = emptyImage()
  }

  corruption(from: number, to: number): void {
    for (let index = from; index <= to; index++) this.corrupted.add(index)
  }

  corruptSnapshot(): void {
    this.snapshotCorrupted = true
  }

  forgetTail(): void {
    this.tailKnown = false
  }

  step(input: Input): void {
    if (this.raft === undefined) return
    this.raft.step(input)
    this.runCycle()
  }

  tick(): void {
    this.now++
    this.step({ _tag: "Tick", now: this.now })
  }

  /** Makes the first `count` writes in flight durable. */
  release(count: number): void {
    for (const work of this.inFlight.splice(0, count)) {
      this.store(work)
      this.raft?.step({ _tag: "Persisted", write: work.write })
    }
    this.runCycle()
  }

  private store(work: PersistWork): void {
    const { image } = this
    if (work.hardState !== undefined) image.hardState = work.hardState
    if (work.truncateFrom > 0) {
      for (const index of image.entries.keys()) if (index >= work.truncateFrom) image.entries.delete(index)
      image.last = work.truncateFrom - 1
    }
    for (const entry of work.entries) {
      image.entries.set(entry.index, entry)
      this.corrupted.delete(entry.index)
      image.last = Math.max(image.last, entry.index)
    }
    for (const index of image.entries.keys()) if (index <= work.compactTo) image.entries.delete(index)
  }

  /** Runs the driver's loop until the core has no more work. */
  runCycle(): void {
    while (this.raft?.hasWork() === true) this.performWork(this.raft, this.raft.ready())
  }

  private performWork(raft: Raft, output: Output): void {
    for (const event of output.events) this.print(renderEvent(event))
    for (const message of output.messages) {
      this.print(`send ${renderMessage(message)}`)
      this.send(message)
    }
    if (output.persist !== undefined) this.persist(raft, output.persist)
    for (const { data, meta, offset } of output.chunks) {
      if (offset === 0) this.arriving = []
      this.arriving.push(data)
      raft.step({ _tag: "ChunkStored", index: meta.index, end: offset + data.length })
    }
    if (output.install !== undefined) this.install(raft, output.install.meta, output.install.keepLog)
    for (const entry of output.committed) {
      this.print(`apply ${renderEntry(entry)} = ${renderApplied(this.replica.apply(entry))}`)
    }
    for (const reply of output.replies) this.print(renderReply(reply))
    for (const read of output.reads) this.print(`${renderRead(read)}: ${this.machine.list.join(" ")}`)
    if (output.snapshotWanted > 0) this.snapshot(raft)
    for (const wanted of output.chunkReads) this.readChunk(raft, wanted)
  }

  private persist(raft: Raft, work: PersistWork): void {
    this.print(renderPersist(work))
    if (this.disk === "hold") this.inFlight.push(work)
    else {
      this.store(work)
      raft.step({ _tag: "Persisted", write: work.write })
    }
  }

  private install(raft: Raft, meta: SnapshotMeta, keepLog: boolean): void {
    const state = new Uint8Array(this.arriving.reduce((sum, chunk) => sum + chunk.length, 0))
    let offset = 0
    for (const chunk of this.arriving) {
      state.set(chunk, offset)
      offset += chunk.length
    }
    if (state.length !== meta.bytes) {
      this.print(`snapshot ${meta.index} has ${state.length} of ${meta.bytes} bytes`)
      return raft.step({ _tag: "InstallFailed", index: meta.index })
    }
    this.release(Infinity)
    this.image.snapshot = { meta, bytes: state }
    for (const index of this.image.entries.keys()) {
      if (!keepLog || index <= meta.index) this.image.entries.delete(index)
    }
    if (!keepLog) this.image.last = meta.index
    this.snapshotCorrupted = false
    this.replica.restore(meta.index, state)
    this.print(`installed snapshot ${meta.index}${keepLog ? ", the log goes on" : ""}: ${this.machine.list.join(" ")}`)
    raft.step({ _tag: "SnapshotInstalled", index: meta.index })
  }

  private snapshot(raft: Raft): void {
    if (this.holdSnapshots) return raft.step({ _tag: "SnapshotFailed" })
    const { bytes: state, index } = this.replica.snapshot()
    raft.step({ _tag: "SnapshotMade", index, bytes: state.length })
    const meta = raft.snapshot().snapshot
    if (meta?.index !== index) return
    this.image.snapshot = { meta, bytes: state }
    this.print(`made snapshot ${index}`)
  }

  private readChunk(raft: Raft, { length, meta, offset, to }: ChunkReadWanted): void {
    const { snapshot } = this.image
    const data = snapshot?.meta.index === meta.index ? snapshot.bytes.subarray(offset, offset + length) : undefined
    raft.step({ _tag: "ChunkRead", to, index: meta.index, offset, data })
  }

  status(): ReadonlyArray<string> {
    if (this.raft === undefined) return [`${this.id} is down`]
    return [...renderView(this.raft.snapshot()), `  state: ${this.machine.list.join(" ")}`]
  }

  log(): ReadonlyArray<string> {
    const { raft } = this
    if (raft === undefined) return [`${this.id} is down`]
    return [`${this.id}: ${raft.entries(raft.firstIndex, raft.lastIndex).map(renderEntry).join(", ")}`]
  }
}
