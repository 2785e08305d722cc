/**
 * The event loop while nodes make, send, install and restore a snapshot of 1 GiB, and one of a replicated map with many
 * small entries: how long it stands still, in CPU time of its thread, because it waits for nothing. `wall` is the same by
 * the wall clock, which other programs disturb. Also the slowest of the commands that a client sends meanwhile. Two nodes
 * share one process, so the pauses of both count. Their logs are on the real disk.
 *
 * `node bench/raft-snapshots.ts [mebibytes]` prints one JSON object per phase. `npm run bench -- --row snapshots` runs it.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { monitorEventLoopDelay, performance } from "node:perf_hooks"
import { setTimeout as sleep } from "node:timers/promises"
import * as Schema from "effect/Schema"
import { systemClock } from "../packages/raft/src/Clock.ts"
import { decodeMessage, encodeMessage } from "../packages/raft/src/core/encoding/Codec.ts"
import type { PieceRestore, RaftOptions, StateMachine } from "../packages/raft/src/core/Types.ts"
import { type Driver, startDriver } from "../packages/raft/src/Driver.ts"
import type { LogStorage } from "../packages/raft/src/LogStorage.ts"
import * as Objects from "../packages/raft/src/Objects.ts"
import { byteCodec } from "../packages/raft/src/replicated/Definition.ts"
import { encodeCommands, ObjectsMachine } from "../packages/raft/src/replicated/ObjectsMachine.ts"
import { openWorker } from "../packages/raft/src/SqliteLogStorage.ts"

const mebibytes = Number(process.argv.find((argument) => /^\d+$/.test(argument)) ?? 1024)
const pageBytes = 128 * 1024
const tickMillis = 50
const maxPauseMillis = 50

/** A state of immutable pages. A command replaces a page, so a snapshot is a copy of the list. */
class Pages implements StateMachine {
  pages: ReadonlyArray<Uint8Array>

  constructor(count: number) {
    this.pages = Array.from({ length: count }, (_, at) => new Uint8Array(pageBytes).fill(at))
  }
  apply(command: Uint8Array): Uint8Array {
    this.pages = this.pages.with(0, command)
    return command
  }
  snapshot(): Iterable<Uint8Array> {
    return this.pages
  }
  restore(): void {
    throw new Error("the pieces are restored one by one")
  }
  restorePieces(): PieceRestore {
    const pages: Array<Uint8Array> = []
    return {
      add: (piece) => void pages.push(piece.slice()),
      finish: () => {
        this.pages = pages
      }
    }
  }
}

const directory = mkdtempSync(join(tmpdir(), "weft-raft-snapshots-"))
const drivers = new Map<string, Driver>()
const logs = new Map<string, LogStorage>()

const start = async (raft: Omit<RaftOptions, "now" | "seed">, machine: StateMachine): Promise<Driver> => {
  const storage = await openWorker({ path: join(directory, `${raft.cluster}-${raft.id}`) })
  logs.set(raft.id, storage)
  const clock = systemClock(tickMillis)
  const driver = await new Promise<Driver>((resolve, reject) =>
    startDriver(
      {
        raft: { seed: 1, now: clock.ticks(), ...raft },
        machine,
        net: {
          send: (message) => {
            const bytes = encodeMessage(message)
            setImmediate(() => drivers.get(message.to)?.receive(decodeMessage(bytes)))
          },
          flush: () => {}
        },
        storage,
        clock,
        defer: setImmediate,
        probe: { fatal: (error) => console.error(raft.id, error), event: (event) => console.error(raft.id, event._tag) }
      },
      (made) => (made instanceof Error ? reject(made) : resolve(made))
    )
  )
  drivers.set(raft.id, driver)
  return driver
}

const until = async (isTrue: () => boolean): Promise<void> => {
  while (!isTrue()) await sleep(5)
}

/** What the nodes copy. */
interface State {
  readonly name: string
  readonly empty: () => StateMachine
  readonly full: () => StateMachine
  readonly command: Uint8Array
}

const pages: State = {
  name: `${mebibytes} MiB`,
  empty: () => new Pages(0),
  full: () => new Pages(Math.ceil((mebibytes << 20) / pageBytes)),
  command: new Uint8Array(100)
}

const entryCount = mebibytes * 512
const entriesAtOnce = 4096
const entries = Schema.Array(Schema.Tuple([Schema.String, Schema.Number]))

const update = (from: number, count: number): Uint8Array => {
  const payload = byteCodec(entries).encode(Array.from({ length: count }, (_, at) => [`user ${from + at}`, at]))
  return encodeCommands([{ name: Buffer.from("ages.update"), payload }], 0, 0)
}

const emptyMap = () => new ObjectsMachine({ ages: Objects.dict(Schema.String, Schema.Number) })

const map: State = {
  name: `a map of ${entryCount} entries`,
  empty: emptyMap,
  full: () => {
    const machine = emptyMap()
    const context = { index: 1, term: 1, version: 0 }
    machine.apply(machine.declaration(0), context)
    for (let at = 0; at < entryCount; at += entriesAtOnce) machine.apply(update(at, entriesAtOnce), context)
    return machine
  },
  command: update(0, 1)
}

/** Runs a phase while a client sends one command after the other to `leader`. */
const measure = async (phase: string, state: State, leader: Driver, work: () => Promise<unknown>): Promise<boolean> => {
  const delay = monitorEventLoopDelay({ resolution: 1 })
  let pauseMicros = 0
  let last = process.threadCpuUsage()
  const watch = setInterval(() => {
    const { system, user } = process.threadCpuUsage(last)
    pauseMicros = Math.max(pauseMicros, system + user)
    last = process.threadCpuUsage()
  }, 1)
  let isOver = false
  let slowest = 0
  const load = async (): Promise<void> => {
    while (!isOver) {
      const begin = performance.now()
      const data = state.command
      await new Promise((resolve) =>
        leader.propose({ kind: "command", session: 0, sequence: 0, resolved: 0, data }, resolve)
      )
      slowest = Math.max(slowest, performance.now() - begin)
      await sleep(1)
    }
  }
  delay.enable()
  const begin = performance.now()
  const client = load()
  await work()
  const seconds = (performance.now() - begin) / 1000
  delay.disable()
  isOver = true
  await client
  clearInterval(watch)
  const pauseMillis = pauseMicros / 1000
  const figures = { pauseMillis, wall: delay.max / 1e6, slowestCommandMillis: slowest, seconds }
  console.log(JSON.stringify({ workload: `${phase}, ${state.name}`, unit: "millis", aim: maxPauseMillis, ...figures }))
  return pauseMillis <= maxPauseMillis
}

const run = async (cluster: string, state: State): Promise<boolean> => {
  drivers.clear()
  const limits = { keepEntries: 0 }
  const bootstrap = { voters: ["a"], outgoing: [], learners: [], learnersNext: [], addresses: {} }
  const leader = await start({ id: "a", cluster, bootstrap, limits }, state.full())
  const ticker = setInterval(() => drivers.forEach((driver) => driver.tick()), tickMillis)
  await until(() => leader.raft.role === "leader")
  const results = [
    await measure("make", state, leader, async () => {
      leader.hint({ _tag: "Compact" })
      await until(() => leader.raft.snapshotIndex > 0)
    }),
    await measure("send, install and restore", state, leader, async () => {
      const follower = await start({ id: "b", cluster, limits }, state.empty())
      const change = { voters: ["a"], learners: ["b"], addresses: {}, force: true }
      leader.changeMembership(change, () => {})
      await until(() => follower.raft.applied > leader.raft.snapshotIndex)
    }),
    await measure("restart", state, leader, async () => {
      drivers.get("b")?.end()
      await new Promise((resolve) => logs.get("b")?.close(resolve))
      await start({ id: "b", cluster, limits }, state.empty())
    })
  ]
  clearInterval(ticker)
  for (const driver of drivers.values()) driver.end()
  return results.every(Boolean)
}

try {
  const results = [await run("pages", pages), await run("map", map)]
  process.exitCode = results.every(Boolean) ? 0 : 1
} finally {
  rmSync(directory, { recursive: true, force: true })
}
process.exit()
