/**
 * Runs one replicated object on one Raft node: applies its commands one after the other.
 *
 * A command that fails or throws changes nothing, because it only prepares a new state, which takes effect when the
 * command has returned. To catch commands that modify the old state instead, plain objects and arrays are frozen.
 * Payloads and results cross as bytes, so no object is shared with the caller.
 */
import { errorText } from "../core/clients/Replica.ts"
import type { ChunkRestore } from "../core/Types.ts"
import {
  commandCodecs,
  type Commands,
  type CommandContext,
  type Draft,
  encodeOutcome,
  type Instance,
  type Options,
  Outcome,
  type SnapshotCodec,
  encodeThrown
} from "./Definition.ts"
import { asOneChunk, freeze } from "./snapshots.ts"

/** Thrown by `Draft.fail`. */
class CommandError {
  readonly error: unknown
  constructor(error: unknown) {
    this.error = error
  }
}

const fail = (error: unknown): never => {
  throw new CommandError(error)
}

type Apply<State> = (draft: Draft<State, unknown>, payload: unknown) => unknown

export class ObjectInstance<State, C extends Commands> implements Instance<State> {
  state: State
  /** What a snapshot is added to. */
  private readonly empty: State
  private readonly codec: SnapshotCodec<State>
  private readonly commands: ReadonlyMap<string, ReturnType<typeof commandCodecs>>
  private readonly functions: Readonly<Record<string, Apply<State>>>

  constructor({ apply, commands, initial, state }: Options<State, C>) {
    this.state = freeze(initial)
    this.codec = "encode" in state ? state : asOneChunk(state)
    this.empty = freeze(this.codec.empty ?? initial)
    if (this.codec.isEmpty?.(this.empty) === false)
      throw new Error(
        "the initial state of an object with `inChunks` is not empty, and a snapshot is restored by adding to it. " +
          "Pass an empty state as the third argument of `inChunks`"
      )
    this.commands = new Map(Object.entries(commands).map(([name, command]) => [name, commandCodecs(command)]))
    // The type of the options says that each function fits the Schemas of its command.
    this.functions = apply as unknown as Readonly<Record<string, Apply<State>>>
  }

  apply(command: string, bytes: Uint8Array, decided: CommandContext): Uint8Array {
    const { error, payload, success } = this.commands.get(command)!
    const draft: Draft<State, unknown> = { ...decided, state: this.state, fail }
    try {
      const result = success.encode(this.functions[command]!(draft, freeze(payload.decode(bytes))))
      this.state = freeze(draft.state, "exceptElements")
      return encodeOutcome(Outcome.success, result)
    } catch (cause) {
      if (!(cause instanceof CommandError)) return encodeThrown(errorText(cause))
      try {
        return encodeOutcome(Outcome.failure, error.encode(cause.error))
      } catch (cause) {
        return encodeThrown(errorText(cause))
      }
    }
  }

  snapshot(): Iterable<Uint8Array> {
    return this.codec.encode(this.state)
  }

  restore(): ChunkRestore {
    let state = this.empty
    return {
      add: (chunk) => void (state = this.codec.decode(state, chunk)),
      finish: () => void (this.state = freeze(state, "exceptElements"))
    }
  }
}
