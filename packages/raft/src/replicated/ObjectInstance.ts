/**
 * Runs one replicated object on one Raft node: applies its commands one after the other.
 *
 * A command that fails or throws changes nothing, because it only prepares a new state, which takes effect when the
 * command has returned. The old state is frozen, so a command that modifies it throws. If a part can't be frozen, such
 * as a byte array, the state is kept as bytes, and each command and each reader gets a copy of its own.
 *
 * Payloads and results are passed as bytes, so no object is shared with the caller.
 */
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { errorText, ProgramTooOld } from "../core/clients/Replica.ts"
import type { ChunkRestore } from "../core/Types.ts"
import { declaredSettings, type ObjectDeclaration, sorted } from "./Declaration.ts"
import * as Definition from "./Definition.ts"
import { type Digesting, digestOf, digestOfElements, digestOfFields, finish } from "./digest.ts"
import { freeze, freezeDecoded } from "./freeze.ts"
import { type Shape, shapeOf, unknownPart } from "./Shape.ts"
import { asOneChunk, readsAll } from "./snapshots.ts"
import { withoutChecks } from "./withoutChecks.ts"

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

/** The shape of what has no Schema: a missing payload or result, or a state with a codec of its own. */
const noShape: Shape = { t: "leaf", name: "none" }

const shapeOr = (schema: Definition.Codec | undefined): Shape =>
  schema === undefined ? noShape : shapeOf(withoutChecks(schema).ast)

const declaredCommands = (commands: Definition.Commands): ObjectDeclaration["commands"] =>
  sorted(
    Object.entries(commands).map(([name, command]) => [
      name,
      {
        payload: shapeOr(command.payload),
        success: shapeOr(command.success),
        error: shapeOr(Definition.errorSchemaOf(command))
      }
    ])
  )

export class ObjectInstance<State, C extends Definition.Commands> implements Definition.Instance<State> {
  readonly declaration: ObjectDeclaration
  readonly watchers = new Set<() => void>()
  revision = 0
  private current: State
  private readonly initial: State
  /** The state as a snapshot, while a part of it can't be frozen. */
  private saved: ReadonlyArray<Uint8Array> | undefined = undefined
  private readonly isTrusted: boolean
  /** The state to which a restore adds the chunks of a snapshot. */
  private readonly empty: State
  private readonly codec: Definition.SnapshotCodec<State>
  /** The Schema of a chunk of a snapshot, unless the state has a codec of its own. */
  private readonly chunk: Definition.Codec | undefined
  private readonly schemas: Definition.Commands
  private readonly commands: ReadonlyMap<string, ReturnType<typeof Definition.commandCodecs>>
  private readonly functions: Readonly<Record<string, Apply<State>>>

  constructor({ apply, commands, initial, settings = {}, state, trusted = false }: Definition.Options<State, C>) {
    this.current = initial
    this.initial = initial
    this.isTrusted = trusted
    this.codec = "encode" in state ? state : asOneChunk(state)
    this.chunk = "encode" in state ? state.element && Schema.Array(state.element) : state
    this.schemas = commands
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
    // The cast is right, because the type of the options ensures that each function matches the Schemas of its command.
    this.functions = apply as unknown as Readonly<Record<string, Apply<State>>>
    this.accept(initial)
    this.declaration = {
      state: shapeOr(this.chunk),
      initial: finish(this.digest()),
      settings: declaredSettings(settings),
      commands: declaredCommands(commands)
    }
  }

  /** Makes a state the current one. If it throws, the old state stays. */
  private accept(state: State): void {
    if (this.isTrusted) {
      // A trusted state is not walked. An array is still frozen itself, which is cheap and enough: its elements come
      // from payloads and snapshots, and are frozen already.
      if (Array.isArray(state)) Object.freeze(state)
    } else {
      this.saved = freeze(state, this.current)
        ? undefined
        : Array.from(this.codec.encode(state), (chunk) => chunk.slice())
    }
    if (Object.is(state, this.current)) return
    this.current = state
    this.revision++
    for (const watcher of this.watchers) watcher()
  }

  /**
   * The state, as commands and readers get it. It is frozen or a copy, so they can't change the current state through
   * it.
   */
  get state(): State {
    return this.saved === undefined
      ? this.current
      : freezeDecoded(this.saved.reduce((state, chunk) => this.codec.decode(state, chunk), this.empty))
  }

  apply(command: string, bytes: Uint8Array, decided: Definition.CommandContext): Uint8Array {
    const { error, success } = this.commands.get(command)!
    const payload = this.payloadOf(command, bytes)
    try {
      const draft: Definition.Draft<State, unknown> = { ...decided, state: this.state, fail }
      const result = success.encode(this.functions[command]!(draft, freezeDecoded(payload)))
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

  /**
   * Decodes a payload, or throws `ProgramTooOld`, which stops the node. The sender could read the payload, so other
   * nodes may apply the command. If this node treated it as a failed command, its state would differ from theirs.
   */
  private payloadOf(command: string, bytes: Uint8Array): unknown {
    try {
      return this.commands.get(command)!.payload.decode(bytes)
    } catch (cause) {
      throw new ProgramTooOld(
        `this process can't read the payload of a command "${command}" in the log: ${errorText(cause)}. ` +
          `The node has stopped before it, and its data is intact. Start it with transformations that accept the payload`
      )
    }
  }

  unknownPart(command: string, bytes: Uint8Array, older: Shape): string | undefined {
    const { payload } = this.schemas[command]!
    if (payload === undefined) return undefined
    const encoded = Schema.encodeOption(withoutChecks(payload))(this.payloadOf(command, bytes))
    return Option.isSome(encoded) ? unknownPart(encoded.value, older) : ""
  }

  readsAll(chunk: Uint8Array): boolean {
    return this.chunk !== undefined && readsAll(this.chunk, chunk)
  }

  digest(): Digesting {
    const { chunk, codec, current } = this
    if (chunk === undefined) return this.digestOfCopy(current)
    // The cast is right: only `inChunks` sets `element`, and it takes only iterable states.
    if (codec.element) return digestOfElements(current as Iterable<unknown>, withoutChecks(codec.element))
    return digestOf(current, withoutChecks(chunk))
  }

  /**
   * Computes the digest of a state that has a codec of its own. Such a state may have fields, such as caches, that
   * differ between nodes. Only the codec knows which fields count, so the digest is that of a copy made through the
   * codec.
   */
  private *digestOfCopy(state: State): Digesting {
    let copy = this.empty
    for (const chunk of this.codec.encode(state)) {
      copy = this.codec.decode(copy, chunk)
      yield
    }
    return yield* digestOfFields(copy)
  }

  snapshot(): Iterable<Uint8Array> {
    return this.saved ?? this.codec.encode(this.current)
  }

  reset(): void {
    this.accept(this.initial)
  }

  restore(): ChunkRestore {
    let state = this.empty
    return {
      add: (chunk) => void (state = this.codec.decode(state, chunk)),
      finish: () => this.accept(state)
    }
  }
}
