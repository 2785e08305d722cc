/**
 * Makes the handles by which a program uses replicated objects: a function for each command, `read` and `changes`. A
 * handle encodes the payload, passes it to the node, and decodes the outcome. `Replicated.ts` and `ReplicatedThread.ts`
 * both use it, so the node may run in another thread.
 */
import * as Effect from "effect/Effect"
import * as Record from "effect/Record"
import type * as Stream from "effect/Stream"
import { errorText } from "../core/clients/Replica.ts"
import { CommandFailed, InvalidPayload, RaftError } from "../RaftError.ts"
import type { OutgoingCommand } from "./CommandSender.ts"
import { byteCodec, type Command, commandCodecs, Outcome, sinceOf } from "./Definition.ts"
import { nameOf } from "./ObjectsMachine.ts"
import { checkReadBack, mayLose } from "./readBack.ts"
import type { Definitions, Mode } from "./startObjects.ts"

/**
 * The consistency level of a read.
 * - `linearizable`: contains every command that had a response before the call. Takes a round trip to the other nodes.
 * - `leased`: the same, but the leader needs no round trip. Set `leaseDriftBound`.
 * - `local`: the state of this node, which may lack the latest commands. Always works, even without a leader.
 */
export type Consistency = "linearizable" | "leased" | "local"

/** The leader has the command in its log. The command may still be lost, and its result is not known. */
export interface Unconfirmed {
  readonly _tag: "Unconfirmed"
}

const unconfirmed: Unconfirmed = { _tag: "Unconfirmed" }

/** A node, as the handles use it. */
export interface ObjectsNode {
  readonly id: string
  /** Returns the encoded outcome of a command. */
  readonly send: (mode: Mode, command: OutgoingCommand) => Effect.Effect<Uint8Array, RaftError>
  /** Returns the state of an object. A local read never fails. */
  readonly read: (object: string, consistency: Consistency) => Effect.Effect<unknown, RaftError>
  readonly changes: (object: string) => Stream.Stream<unknown, RaftError>
}

/**
 * Returns the handles for each `Mode`: `objects`, `all` and `bestEffort` of `Replicated`. Each has a handle for each of
 * `objects`.
 */
export const handlesOf = (objects: Definitions, node: ObjectsNode): Readonly<Record<Mode, any>> => {
  const inMode = (mode: Mode) =>
    Record.map(objects, (definition, object) => ({
      ...Record.map(definition.commands, (command, name) =>
        callOf(nameOf(object, name), command, sinceOf(definition, command), node, mode)
      ),
      read: (consistency: Consistency = "linearizable") => node.read(object, consistency),
      changes: node.changes(object)
    }))
  return { objects: inMode("objects"), all: inMode("all"), bestEffort: inMode("bestEffort") }
}

const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** Returns the function of one command. `since`: the code version that the command needs. */
const callOf = (name: string, command: Command, since: number, node: ObjectsNode, mode: Mode) => {
  const { error, payload, success } = commandCodecs(command, byteCodec)
  const lossy = command.payload !== undefined && mayLose(command.payload.ast) ? command.payload.ast : undefined
  const encodedName = encoder.encode(name)
  const fail = (reason: RaftError["reason"]) =>
    Effect.fail(new RaftError({ node: node.id, operation: "propose", reason }))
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
        // A transformation may encode what it can't decode. In the log, such a payload would stop every node.
        const read = payload.decode(encoded)
        if (lossy !== undefined) checkReadBack("payload", lossy, value, read)
      } catch (cause) {
        return fail(new InvalidPayload({ command: name, detail: errorText(cause) }))
      }
      const sent = node.send(mode, { name: encodedName, payload: encoded, since })
      return mode === "bestEffort" ? Effect.as(sent, unconfirmed) : Effect.flatMap(sent, resultOf)
    })
}
