/** Starts a node whose state machine has replicated objects, and sends encoded commands through it. */
import * as Effect from "effect/Effect"
import { defaultLimits } from "../core/Types.ts"
import * as RaftNode from "../RaftNode.ts"
import { CommandSender, type OutgoingCommand } from "./CommandSender.ts"
import type { Commands, Definition } from "./Definition.ts"
import { ObjectsMachine } from "./ObjectsMachine.ts"

export type Definitions = Readonly<Record<string, Definition<unknown, Commands>>>

export interface MakeOptions<Objects extends Definitions> extends Omit<RaftNode.Options, "machine"> {
  /** The objects of the cluster by name. All nodes must have the same. */
  readonly objects: Objects
  /** Commands of this node without a response, then `Busy`. Default 100,000. */
  readonly maxOpenCommands?: number
}

/** When a command returns. These are the members of `Replicated`. */
export type Mode = "objects" | "all" | "bestEffort"

/** Entries of `all` that wait at the same time, because each opens a connection to every voter. */
const MAX_ENTRIES_TO_ALL = 8

const noBytes = new Uint8Array(0)

export const startObjects = Effect.fnUntraced(function* (options: MakeOptions<Definitions>) {
  const { leaderWaitMillis = 10_000, limits = {}, maxOpenCommands = 100_000, objects, ...nodeOptions } = options
  const machine = new ObjectsMachine(objects)
  const supports = Math.max(machine.supports, options.supports ?? 0)
  const node = yield* RaftNode.make({ ...nodeOptions, leaderWaitMillis, limits, machine, supports })
  const context = yield* Effect.context<never>()
  const { maxCommandBytes, maxSessionResults } = { ...defaultLimits, ...limits }
  const senderOf = (propose: RaftNode.RaftNode["propose"], maxOpenEntries = maxSessionResults) => {
    const senderOptions = { propose, leaderWaitMillis, maxCommandBytes, maxOpenEntries, maxOpenCommands }
    return new CommandSender(node, machine, senderOptions, context)
  }
  const senders = {
    objects: senderOf(node.propose),
    all: senderOf(
      (command, session) => Effect.tap(node.propose(command, session), node.awaitAll),
      Math.min(maxSessionResults, MAX_ENTRIES_TO_ALL)
    ),
    bestEffort: senderOf((command, session) => Effect.as(node.append(command, session), noBytes))
  }
  return {
    node,
    machine,
    send: (mode: Mode, command: OutgoingCommand) => senders[mode].send(command),
    /** Waits until the states are recent enough. */
    read: (consistency: "linearizable" | "leased") => node.read(consistency === "leased" ? "lease" : "readIndex")
  }
})
