/** Real nodes in one process: with their own timers, on a `LocalNetwork` or on TCP. */
import { Effect, Schedule, type Scope, Stream } from "effect"
import type { NodeId, StateMachine } from "../../src/core/Types.ts"
import type { LogStorageError } from "../../src/LogStorageError.ts"
import * as MemoryLogStorage from "../../src/MemoryLogStorage.ts"
import type { RaftError } from "../../src/RaftError.ts"
import * as RaftNode from "../../src/RaftNode.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"
import type { Transport } from "../../src/Transport.ts"
import { ignoringStalls } from "./stalls.ts"

/** Shorter than the default, so that tests need not wait long for an election. */
export const tickInterval = 20

/** A state machine that adds up its commands, and returns the sum. */
export class Sum implements StateMachine {
  total = 0
  apply(command: Uint8Array): Uint8Array {
    const number = Number(Buffer.from(command).toString())
    if (Number.isNaN(number)) throw new Error("this is no number")
    this.total += number
    return this.snapshot()
  }
  snapshot(): Uint8Array {
    return Buffer.from(String(this.total))
  }
  restore(bytes: Uint8Array): void {
    this.total = Number(Buffer.from(bytes).toString())
  }
}

export interface TestNode extends RaftNode.RaftNode {
  readonly sum: Sum
  readonly disk: MemoryLogStorage.MemoryDisk
  /** Adds a number, and returns the sum. */
  readonly add: (number: number) => Effect.Effect<number, RaftError>
}

export const startNode = (
  options: Partial<RaftNode.Options> & { readonly id: NodeId; readonly transport: Transport },
  disk = new MemoryLogStorage.MemoryDisk(options.id)
): Effect.Effect<TestNode, RaftError | LogStorageError, Scope.Scope> =>
  Effect.gen(function* () {
    const sum = new Sum()
    const storage = MemoryLogStorage.layer(disk)
    const node = yield* RaftNode.make({
      machine: sum,
      storage,
      tickInterval,
      // Long enough for a busy machine, as are the limits.
      leaderWaitTimeout: 60_000,
      ...options,
      limits: { requestTicks: 1000, transferTicks: 500, ...options.limits }
    }).pipe(ignoringStalls)
    const add = (number: number) =>
      Effect.map(node.propose(Buffer.from(String(number))), (bytes) => Number(Buffer.from(bytes).toString()))
    // After a stall of the machine, the leader has not heard from the others recently, and refuses until it has.
    const remove = (id: NodeId) =>
      Effect.retry(node.remove(id), {
        while: ({ reason }) => reason._tag === "Refused" && reason.because === "NoQuorum",
        schedule: Schedule.spaced(tickInterval)
      })
    return { ...node, sum, disk, add, remove }
  })

/** Waits for a matching event, current or future. */
export const awaitEvent = <Tag extends RaftNode.NodeEvent["_tag"]>(
  node: RaftNode.RaftNode,
  tag: Tag,
  isWanted: (event: Extract<RaftNode.NodeEvent, { readonly _tag: Tag }>) => boolean = () => true
): Effect.Effect<void> =>
  node.events.pipe(
    Stream.filter(
      (event) => event._tag === tag && isWanted(event as Extract<RaftNode.NodeEvent, { readonly _tag: Tag }>)
    ),
    Stream.runHead,
    Effect.asVoid
  )

/** Waits until one of the nodes leads, and returns it. */
export const awaitLeader = (nodes: ReadonlyArray<TestNode>): Effect.Effect<TestNode> =>
  Effect.raceAll(
    nodes.map((node) =>
      Effect.as(
        awaitEvent(node, "RoleChanged", ({ role }) => role === "leader"),
        node
      )
    )
  )

/** Starts a cluster on TCP, on this machine, with the same options for all nodes. */
export const startOnTcp = (ids: ReadonlyArray<NodeId>, options: Partial<TcpTransport.Options> = {}) =>
  Effect.gen(function* () {
    const transports = yield* Effect.forEach(ids, () => TcpTransport.make({ listen: "127.0.0.1:0", ...options }))
    const members = Object.fromEntries(ids.map((id, at) => [id, transports[at]!.address]))
    return yield* Effect.forEach(ids, (id, at) => startNode({ id, transport: transports[at]!, members }))
  })
