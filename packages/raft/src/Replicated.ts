/**
 * Shares your own objects between the nodes of a Raft cluster. You describe their state and commands by Schema, and every
 * node applies the same commands in the same order.
 *
 * ```ts
 * const Counter = Replicated.define({
 *   state: Schema.Int,
 *   initial: 0,
 *   commands: { add: { payload: Schema.Int, success: Schema.Int } },
 *   apply: { add: (counter, by) => (counter.state += by) }
 * })
 *
 * const { objects } = yield* Replicated.make({ ...nodeOptions, objects: { visits: Counter } })
 * const total = yield* objects.visits.add(5)
 * ```
 *
 * A command is a synchronous function that every node runs at the same position of the log. It must depend on its
 * arguments only: the draft has the time and random numbers. If it fails or throws, its caller gets the error, and the
 * state stays as it was.
 *
 * States are immutable, so a failed command costs nothing, and a state that you have read never changes. The price is a
 * copy of what a command changes. For large states use `HashMap`, or the structures of `Objects.ts`.
 */
import * as Effect from "effect/Effect"
import * as Record from "effect/Record"
import type * as Scope from "effect/Scope"
import type { LogStorageError } from "./LogStorage.ts"
import { errorText } from "./core/clients/Replica.ts"
import { defaultLimits } from "./core/Types.ts"
import { CommandFailed, InvalidPayload, RaftError } from "./RaftError.ts"
import * as RaftNode from "./RaftNode.ts"
import { CommandSender } from "./replicated/CommandSender.ts"
import {
  commandCodecs,
  type Command,
  type Commands,
  type Definition,
  type Failure,
  type Instance,
  type Options,
  Outcome,
  type Payload,
  sinceOf,
  type Success
} from "./replicated/Definition.ts"
import { nameOf, ObjectsMachine } from "./replicated/ObjectsMachine.ts"
import { ObjectInstance } from "./replicated/ObjectInstance.ts"

export type { Codec, Command, Commands, Definition, Draft, Options, SnapshotCodec } from "./replicated/Definition.ts"

export { inChunks } from "./replicated/snapshots.ts"

/** Defines a kind of object. Use it for as many objects as you like. */
export const define = <State, const C extends Commands>(options: Options<State, C>): Definition<State, C> => ({
  commands: options.commands,
  start: () => new ObjectInstance(options)
})

/**
 * Marks an object that a new version of an application adds to its cluster. Its commands are refused until all members
 * support that code version.
 */
export const since = <State, C extends Commands>(
  version: number,
  definition: Definition<State, C>
): Definition<State, C> => ({ ...definition, since: version })

/**
 * How recent a state is that you read.
 * - `linearizable`: contains every command that had a response before the call. Takes a round trip to the other nodes.
 * - `leased`: the same, but the leader needs no round trip. Set `leaseDriftBound`.
 * - `local`: the state of this node, which may lack the last commands. Always works, even without a leader.
 */
export type Consistency = "linearizable" | "leased" | "local"

/** Returns the state of an object, which later commands do not change. Never modify it. Default `linearizable`. */
export interface Read<out State> {
  (consistency: "local"): Effect.Effect<State>
  (consistency?: Consistency): Effect.Effect<State, RaftError>
}

/** A payload that may be undefined can be left out. */
type Arguments<P> = undefined extends P ? [payload?: P] : [payload: P]

/** An object of the cluster, as the processes on one node use it: a function for each command, and `read`. */
export type Handle<D> =
  D extends Definition<infer State, infer C>
    ? {
        readonly [Name in keyof C]: (
          ...payload: Arguments<Payload<C[Name]>>
        ) => Effect.Effect<Success<C[Name]>, Failure<C[Name]> | RaftError>
      } & { readonly read: Read<State> }
    : never

/** The leader has the command in its log. The command may still be lost, and its result is not known. */
export interface Unconfirmed {
  readonly _tag: "Unconfirmed"
}

const unconfirmed: Unconfirmed = { _tag: "Unconfirmed" }

/** The commands of an object, without their results. */
export type BestEffort<D> =
  D extends Definition<infer _State, infer C>
    ? {
        readonly [Name in keyof C]: (...payload: Arguments<Payload<C[Name]>>) => Effect.Effect<Unconfirmed, RaftError>
      }
    : never

export type Definitions = Readonly<Record<string, Definition<unknown, Commands>>>

export interface MakeOptions<Objects extends Definitions> extends Omit<RaftNode.Options, "machine"> {
  /** The objects of the cluster by name. All nodes must have the same. */
  readonly objects: Objects
  /** Commands of this node without a response, then `Busy`. Default 100,000. */
  readonly maxOpenCommands?: number
}

export interface Replicated<Objects extends Definitions> {
  readonly node: RaftNode.RaftNode
  /** A command returns when a majority has it on the disk and this node has applied it. */
  readonly objects: { readonly [Name in keyof Objects]: Handle<Objects[Name]> }
  /**
   * The same objects, but a command returns only when every voter has applied it. Then `read("local")` of each shows it.
   * If a voter does not run, commands take effect, but fail with `NotApplied` after `leaderWaitMillis`.
   */
  readonly all: { readonly [Name in keyof Objects]: Handle<Objects[Name]> }
  /**
   * The same objects, but a command returns as soon as the leader has it in its log. If the leader fails then, the command
   * may be lost. Use it for what you can do without, such as statistics.
   */
  readonly bestEffort: { readonly [Name in keyof Objects]: BestEffort<Objects[Name]> }
}

/** Starts a node with replicated objects. It stops at the end of the scope. */
export const make = Effect.fnUntraced(function* <const Objects extends Definitions>(
  options: MakeOptions<Objects>
): Effect.fn.Return<Replicated<Objects>, RaftError | LogStorageError, Scope.Scope> {
  const { leaderWaitMillis = 10_000, limits = {}, maxOpenCommands = 100_000, objects, ...nodeOptions } = options
  const machine = new ObjectsMachine(objects)
  const supports = Math.max(machine.supports, options.supports ?? 0)
  const node = yield* RaftNode.make({ ...nodeOptions, leaderWaitMillis, limits, machine, supports })
  const context = yield* Effect.context<never>()
  const { maxCommandBytes, maxSessionResults } = { ...defaultLimits, ...limits }
  // The handles have the names and types of `objects`.
  const handlesOf = (propose: RaftNode.RaftNode["propose"], maxOpenEntries: number, hasResults = true): any => {
    const senderOptions = { propose, leaderWaitMillis, maxCommandBytes, maxOpenEntries, maxOpenCommands }
    const sender = new CommandSender(node, machine, senderOptions, context)
    return Record.map(objects, (definition, name) =>
      handleOf(name, definition, machine.instances.get(name)!, sender, hasResults)
    )
  }
  const proposeToAll: typeof node.propose = (command, session) =>
    Effect.tap(node.propose(command, session), node.awaitAll)
  const proposeToLeader: typeof node.propose = (command, session) => Effect.as(node.append(command, session), noBytes)
  return {
    node,
    objects: handlesOf(node.propose, maxSessionResults),
    all: handlesOf(proposeToAll, Math.min(maxSessionResults, MAX_ENTRIES_TO_ALL)),
    bestEffort: handlesOf(proposeToLeader, maxSessionResults, false)
  }
})

/** Entries of `all` that wait at the same time, because each opens a connection to every voter. */
const MAX_ENTRIES_TO_ALL = 8

const noBytes = new Uint8Array(0)

const handleOf = (
  object: string,
  definition: Definition<unknown, Commands>,
  instance: Instance,
  sender: CommandSender,
  hasResults: boolean
) => {
  const { node } = sender
  const state = Effect.sync(() => instance.state)
  const calls = Object.entries(definition.commands).map(([name, command]) => [
    name,
    callOf(nameOf(object, name), command, sinceOf(definition, command), sender, hasResults)
  ])
  const read = (consistency: Consistency = "linearizable") =>
    consistency === "local" ? state : Effect.andThen(node.read(consistency === "leased" ? "lease" : "readIndex"), state)
  return { ...Object.fromEntries(calls), read }
}

const encoder = new TextEncoder()
const decoder = new TextDecoder()

const callOf = (name: string, command: Command, since: number, sender: CommandSender, hasResults: boolean) => {
  const { error, payload, success } = commandCodecs(command)
  const encodedName = encoder.encode(name)
  const fail = (reason: RaftError["reason"]) =>
    Effect.fail(new RaftError({ node: sender.node.id, operation: "propose", reason }))
  const resultOf = (outcome: Uint8Array): Effect.Effect<unknown, unknown> => {
    const bytes = outcome.subarray(1)
    switch (outcome[0]) {
      case Outcome.success:
        return Effect.succeed(success.decode(bytes))
      case Outcome.failure:
        return Effect.fail(error.decode(bytes))
      default:
        return fail(new CommandFailed({ detail: `${name}: ${decoder.decode(bytes)}` }))
    }
  }
  return (value: unknown): Effect.Effect<unknown, unknown> =>
    Effect.suspend(() => {
      let encoded: Uint8Array
      try {
        encoded = payload.encode(value)
      } catch (cause) {
        return fail(new InvalidPayload({ command: name, detail: errorText(cause) }))
      }
      const sent = sender.send({ name: encodedName, payload: encoded, since })
      return hasResults ? Effect.flatMap(sent, resultOf) : Effect.as(sent, unconfirmed)
    })
}
