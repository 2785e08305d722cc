/**
 * A node of the Raft benchmarks: `raftChild.ts {id, secured}`, three processes that replicate a map over TCP. Sends its
 * address, waits for the members, and then runs the loads that the parent asks for.
 */
import { randomFillSync } from "node:crypto"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import type { StateMachine } from "@weft/raft"
import * as MemoryLogStorage from "@weft/raft/MemoryLogStorage"
import * as RaftNode from "@weft/raft/RaftNode"
import * as TcpTransport from "@weft/raft/TcpTransport"
import { percentile } from "../lib.ts"

export interface NodeOptions {
  readonly id: string
  /** Whether the nodes have a password, which encrypts their messages. */
  readonly secured: boolean
}

export interface Load {
  /** Commands that wait for their response at any time. */
  readonly outstanding: number
  readonly valueBytes: number
  readonly seconds: number
}

export interface Loaded {
  readonly perSecond: number
  readonly p50Micros: number
  /** Commands that were refused, or whose outcome is unknown. */
  readonly failed: number
}

const KEYS = 100
const response = new Uint8Array(0)

/** Sets a key of a map. The first byte of a command is the key, the others are the value. */
class Values implements StateMachine {
  values = new Map<number, Uint8Array>()

  apply(command: Uint8Array): Uint8Array {
    this.values.set(command[0]!, command.subarray(1))
    return response
  }

  snapshot(): Uint8Array {
    return Buffer.concat([...this.values].flatMap(([key, value]) => [Buffer.of(key), length(value), value]))
  }

  restore(bytes: Uint8Array): void {
    const buffer = Buffer.from(bytes)
    this.values = new Map()
    for (let at = 0; at < buffer.length;) {
      const size = buffer.readUInt32LE(at + 1)
      this.values.set(buffer[at]!, buffer.subarray(at + 5, at + 5 + size))
      at += 5 + size
    }
  }
}

const length = (value: Uint8Array): Buffer => {
  const bytes = Buffer.allocUnsafe(4)
  bytes.writeUInt32LE(value.length)
  return bytes
}

/** Proposes commands in a closed loop. Every 16th latency is recorded. */
const run = ({ driver }: RaftNode.RaftNode, { outstanding, seconds, valueBytes }: Load): Promise<Loaded> =>
  new Promise((resolve) => {
    const commands = Array.from({ length: KEYS }, (_, key) => {
      const command = randomFillSync(Buffer.allocUnsafe(valueBytes + 1))
      command[0] = key
      return command
    })
    const until = performance.now() + seconds * 1000
    const from = performance.now()
    const times: Array<number> = []
    let open = outstanding
    let done = 0
    let failed = 0
    const next = (): void => {
      const begun = performance.now()
      const data = commands[done % KEYS]!
      driver.propose({ kind: "command", session: 0, sequence: 0, resolved: 0, data }, (outcome) => {
        const now = performance.now()
        if (outcome._tag !== "Applied") failed++
        else if (done++ % 16 === 0) times.push(now - begun)
        if (now < until) return next()
        if (--open > 0) return
        resolve({ perSecond: (done / (now - from)) * 1000, p50Micros: percentile(times, 0.5) * 1000, failed })
      })
    }
    for (let i = 0; i < outstanding; i++) next()
  })

const received = <A>(): Promise<A> => new Promise((go) => process.once("message", (message) => go(message as A)))

// The parent was stopped before it could end this process.
process.once("disconnect", () => process.exit(1))

const main = async ({ id, secured }: NodeOptions): Promise<void> => {
  const program = Effect.gen(function* () {
    const transport = yield* TcpTransport.make({
      listen: "127.0.0.1:0",
      ...(secured && { password: Redacted.make("of the bench") })
    })
    process.send!(transport.address)
    const members = yield* Effect.promise(() => received<Record<string, string>>())
    const storage = MemoryLogStorage.layer(new MemoryLogStorage.MemoryDisk(id))
    const node = yield* RaftNode.make({ id, machine: new Values(), storage, transport, members })
    yield* node.read()
    process.send!({ isLeader: node.driver.raft.role === "leader" })
    while (true) {
      const load = yield* Effect.promise(() => received<Load>())
      process.send!(yield* Effect.promise(() => run(node, load)))
    }
  })
  await Effect.runPromise(Effect.scoped(program))
}

if (process.argv[1] === import.meta.filename) await main(JSON.parse(process.argv[2]!) as NodeOptions)
