/**
 * Starts a node whose state machine has replicated objects, and sends encoded commands through it. `Replicated.make`
 * and `ReplicatedThread.serve` call it. Before it returns, the node has applied its log, checked the resulting state,
 * and told the cluster which objects its release has.
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import * as Struct from "effect/Struct"
import { defaultLimits } from "../core/Types.ts"
import type { RaftError } from "../RaftError.ts"
import * as RaftNode from "../RaftNode.ts"
import { checkOptionNames, withDefaults } from "../core/knownOptions.ts"
import { nodeOptionNames, objectsOptionNames } from "../core/optionNames.ts"
import { CommandSender, type OutgoingCommand } from "./CommandSender.ts"
import { declare, replay } from "./declare.ts"
import type { Commands, Definition } from "./Definition.ts"
import { encodeNotice } from "./Notice.ts"
import { ObjectsMachine } from "./ObjectsMachine.ts"
import { timesOf } from "../node/times.ts"

/** The definitions of a cluster's replicated objects, by name. */
export type Definitions = Readonly<Record<string, Definition<unknown, Commands>>>

/** The settings of a node, with its replicated objects in place of a state machine. */
export interface MakeOptions<Objects extends Definitions> extends Omit<RaftNode.Options, "machine"> {
  /** The objects of the cluster by name. A release may add to them, change their checks, and leave out unused ones. */
  readonly objects: Objects
  /**
   * Maximum number of this node's commands awaiting a response. Further ones are refused with `Busy`. Default 100,000.
   */
  readonly maxOpenCommands?: number | undefined
  /**
   * How often the nodes compare their states while these change. A shorter interval costs more CPU, and a longer one
   * finds a divergence later. Default: 5 seconds.
   */
  readonly digestInterval?: Duration.Input | undefined
  /**
   * After a crash, a node computes its state from its log again. By default, it does not start if the result differs from
   * the state before the crash. With `true`, it logs a warning and keeps the result, **although that may contradict
   * acknowledged commands**. Set it on all nodes, and only for one start.
   */
  readonly acceptRecomputedState?: boolean | undefined
}

/**
 * When a command returns: once this node has applied it (`objects`), once every voter has (`all`), or once the leader
 * has it in its log (`bestEffort`).
 */
export type Mode = "objects" | "all" | "bestEffort"

/**
 * The maximum number of log entries of the mode `all` that wait at the same time. Each opens a connection to every
 * voter.
 */
const MAX_ENTRIES_TO_ALL = 8

const noBytes = new Uint8Array(0)

/** Returns the state machine of a node, and the highest code version that it supports. */
export const machineOf = (options: MakeOptions<Definitions>) => {
  const machine = new ObjectsMachine(options.objects, options)
  return { machine, supports: Math.max(machine.supports, options.supports ?? 0) }
}

/** Returns those of the options that belong to the node. */
export const nodeOptionsOf = (options: MakeOptions<Definitions>) => Struct.pick(options, Struct.keys(nodeOptionNames))

export const startObjects = Effect.fnUntraced(function* (options: MakeOptions<Definitions>) {
  checkOptionNames("Replicated.make", options, objectsOptionNames)
  const { digestMillis, leaderWaitMillis } = yield* timesOf(options)
  const { limits = {}, maxOpenCommands = 100_000 } = options
  const { machine, supports } = machineOf(options)
  const { agreement, checks, instances } = machine
  const plainNode = yield* RaftNode.make({ ...nodeOptionsOf(options), machine, supports })
  // After a `drop`, the next release may lack the object, and could not apply its old commands. So compact the log.
  machine.onDrop = () => plainNode.driver.hint({ _tag: "Compact" })
  const status = Effect.map(plainNode.status, (known) =>
    checks.problem === undefined ? known : { ...known, problems: [...known.problems, checks.problem] }
  )
  const node: RaftNode.RaftNode = { ...plainNode, status }
  yield* checks.verify(node, yield* replay(node), options.acceptRecomputedState ?? false)
  yield* declare(node, agreement, leaderWaitMillis)
  yield* checks.run(node, digestMillis)
  const context = yield* Effect.context<never>()
  const { maxCommandBytes, maxSessionResults } = withDefaults(defaultLimits, limits)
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
  /** Fails if the state of this node is known to be wrong. */
  const requireCorrectState = Effect.suspend(() => (checks.isWrong ? node.stopped : Effect.void))
  const changes = (object: string) =>
    Stream.callback<unknown, RaftError>(
      (queue) => {
        const instance = instances.get(object)!
        const offer = () => void Queue.offerUnsafe(queue, instance.state)
        const watch = Effect.acquireRelease(
          Effect.sync(() => {
            offer()
            instance.watchers.add(offer)
          }),
          () => Effect.sync(() => instance.watchers.delete(offer))
        )
        return Queue.into(Effect.all([requireCorrectState, watch, node.stopped], { discard: true }), queue)
      },
      // Keep only the newest state. Each buffered state could hold its own copy of a large array.
      { bufferSize: 1, strategy: "sliding" }
    )
  return {
    node,
    machine,
    changes,
    drop: (object: string) => Effect.asVoid(node.propose(encodeNotice({ _tag: "Drop", object }))),
    send: (mode: Mode, command: OutgoingCommand) => senders[mode].send(command),
    /** Waits until the states are recent enough. A local read has no error type, so a wrong state is a defect. */
    read: (consistency: "linearizable" | "leased" | "local") =>
      consistency === "local"
        ? Effect.orDie(requireCorrectState)
        : node.read(consistency === "leased" ? "lease" : "readIndex")
  }
})
