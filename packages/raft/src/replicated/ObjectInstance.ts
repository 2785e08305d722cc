/**
 * Runs one replicated object on one Raft node: applies its commands one after the other.
 *
 * A command that fails or throws changes nothing, because it only prepares a new state, which takes effect when the
 * command has returned. The old state is frozen, so a command that modifies it throws. If a part can't be frozen, such
 * as a byte array, the state is kept as bytes, and each command and each reader gets a copy of its own.
 *
 * Payloads and results cross as bytes, so no object is shared with the caller.
 */
import { errorText } from "../core/clients/Replica.ts"
import type { ChunkRestore } from "../core/Types.ts"
import * as Definition from "./Definition.ts"
import { freeze, freezeDecoded } from "./freeze.ts"
import { asOneChunk } from "./snapshots.ts"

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

type Apply<State> = (draft: Definition.Draft<State, unknown>, payload: unknown) => unknown

export class ObjectInstance<State, C extends Definition.Commands> implements Definition.Instance<State> {
  private current: State
  /** The state as a snapshot, while a part of it can't be frozen. */
  private saved: ReadonlyArray<Uint8Array> | undefined = undefined
  private readonly isTrusted: boolean
  /** What a snapshot is added to. */
  private readonly empty: State
  private readonly codec: Definition.SnapshotCodec<State>
  private readonly commands: ReadonlyMap<string, ReturnType<typeof Definition.commandCodecs>>
  private readonly functions: Readonly<Record<string, Apply<State>>>

  constructor({ apply, commands, initial, state, trusted = false }: Definition.Options<State, C>) {
    this.current = initial
    this.isTrusted = trusted
    this.codec = "encode" in state ? state : asOneChunk(state)
    this.empty = this.codec.empty ?? initial
    freeze(this.empty)
    if (this.codec.isEmpty?.(this.empty) === false)
      throw new Error(
        "the initial state of an object with `inChunks` is not empty, and a snapshot is restored by adding to it. " +
          "Pass an empty state as the third argument of `inChunks`"
      )
    this.commands = new Map(
      Object.entries(commands).map(([name, command]) => [name, Definition.commandCodecs(command)])
    )
    // The type of the options says that each function fits the Schemas of its command.
    this.functions = apply as unknown as Readonly<Record<string, Apply<State>>>
    this.accept(initial)
  }

  /** Makes a state the current one. If it throws, the old state stays. */
  private accept(state: State): void {
    if (this.isTrusted) {
      // Its elements come from payloads and snapshots, which are frozen already.
      if (Array.isArray(state)) Object.freeze(state)
    } else {
      this.saved = freeze(state, this.current)
        ? undefined
        : Array.from(this.codec.encode(state), (chunk) => chunk.slice())
    }
    this.current = state
  }

  /** Neither a command nor a reader can change the current state through it. */
  get state(): State {
    return this.saved === undefined
      ? this.current
      : freezeDecoded(this.saved.reduce((state, chunk) => this.codec.decode(state, chunk), this.empty))
  }

  apply(command: string, bytes: Uint8Array, decided: Definition.CommandContext): Uint8Array {
    const { error, payload, success } = this.commands.get(command)!
    try {
      const draft: Definition.Draft<State, unknown> = { ...decided, state: this.state, fail }
      const result = success.encode(this.functions[command]!(draft, freezeDecoded(payload.decode(bytes))))
      this.accept(draft.state)
      return Definition.encodeOutcome(Definition.Outcome.success, result)
    } catch (cause) {
      if (!(cause instanceof CommandError)) return Definition.encodeThrown(errorText(cause))
      try {
        return Definition.encodeOutcome(Definition.Outcome.failure, error.encode(cause.error))
      } catch (cause) {
        return Definition.encodeThrown(errorText(cause))
      }
    }
  }

  snapshot(): Iterable<Uint8Array> {
    return this.saved ?? this.codec.encode(this.current)
  }

  restore(): ChunkRestore {
    let state = this.empty
    return {
      add: (chunk) => void (state = this.codec.decode(state, chunk)),
      finish: () => this.accept(state)
    }
  }
}
