/**
 * The state machine that a Raft node runs for replicated objects. Passes each command in the log to its object.
 *
 * The cluster keeps a list of the commands that it knows, and refuses all others. A process declares its commands when
 * it first uses a code version. So if only some members have a command, none of them applies it, even if its author
 * forgot to say in which version it was added.
 */
import { MalformedBytes, Reader, Writer } from "../core/encoding/Bytes.ts"
import { nextRandom, makeRandom } from "../core/Random.ts"
import { ProgramTooOld } from "../core/clients/Replica.ts"
import type { ApplyContext, ChunkRestore, StateMachine } from "../core/Types.ts"
import * as Definition from "./Definition.ts"

/** The first byte of a log entry: what it contains. */
const EntryType = { commands: 1, declaration: 2 } as const

/** Distinguishes a declaration from other bytes, because a node that lacks one of its commands stops. */
const DECLARATION_MARK = "weft declares"

const SNAPSHOT_FORMAT = 1

interface KnownCommand {
  readonly object: string
  readonly command: string
  readonly since: number
  readonly instance: Definition.Instance
}

/** The name of a command in the log. */
export const nameOf = (object: string, command: string): string => `${object}.${command}`

/** A command as it goes to the log: its name as UTF-8, and its encoded payload. */
export interface EncodedCommand {
  readonly name: Uint8Array
  readonly payload: Uint8Array
}

/** The most bytes that a command takes in an entry, and those of an entry without commands. */
export const bytesOfCommand = ({ name, payload }: EncodedCommand): number => name.length + payload.length + 8
export const ENTRY_HEAD_BYTES = 32

/** Encodes a log entry with several commands. All replicas use `now` as the time, and `seed` for random numbers. */
export const encodeCommands = (commands: ReadonlyArray<EncodedCommand>, now: number, seed: number): Uint8Array => {
  const bytes = commands.reduce((sum, command) => sum + bytesOfCommand(command), ENTRY_HEAD_BYTES)
  const writer = new Writer(bytes)
  writer.byte(EntryType.commands)
  writer.float(now)
  writer.uint(seed)
  for (const { name, payload } of commands) {
    writer.blob(name)
    writer.blob(payload)
  }
  return writer.done()
}

/** Decodes the response to `encodeCommands`: one outcome for each command. */
export const decodeOutcomes = (bytes: Uint8Array): ReadonlyArray<Uint8Array> => {
  const reader = new Reader(bytes)
  const outcomes: Array<Uint8Array> = []
  while (!reader.atEnd) outcomes.push(reader.blob())
  return outcomes
}

export class ObjectsMachine implements StateMachine {
  readonly instances: ReadonlyMap<string, Definition.Instance>
  /** The highest code version that this process has commands for. */
  readonly supports: number
  /** The code version for which commands were last declared, -1 before the first time. */
  declaredVersion = -1
  /** Number of commands applied so far. */
  private commandCount = 0
  /** All commands of this process. */
  private readonly programCommands = new Map<string, KnownCommand>()
  /** The commands that the cluster knows. */
  private clusterCommands: ReadonlyMap<string, KnownCommand> = new Map()

  constructor(definitions: Readonly<Record<string, Definition.Definition<unknown, Definition.Commands>>>) {
    const instances = new Map<string, Definition.Instance>()
    for (const [object, definition] of Object.entries(definitions)) {
      const instance = definition.start()
      instances.set(object, instance)
      for (const [command, schemas] of Object.entries(definition.commands)) {
        const name = nameOf(object, command)
        if (this.programCommands.has(name))
          throw new Error(`two commands are called ${name}. Rename an object or a command`)
        this.programCommands.set(name, { object, command, since: Definition.sinceOf(definition, schemas), instance })
      }
    }
    this.instances = instances
    this.supports = Math.max(0, ...[...this.programCommands.values()].map(({ since }) => since))
  }

  /** Encodes a log entry that tells the cluster the commands of this process in a code version. */
  declaration(version: number): Uint8Array {
    const names = [...this.programCommands].filter(([, { since }]) => since <= version).map(([name]) => name)
    const writer = new Writer()
    writer.byte(EntryType.declaration)
    writer.text(DECLARATION_MARK)
    writer.uint(version)
    for (const name of names) writer.text(name)
    return writer.done()
  }

  apply(bytes: Uint8Array, { version }: ApplyContext): Uint8Array {
    const reader = new Reader(bytes)
    const kind = reader.byte()
    if (kind === EntryType.declaration) return this.applyDeclaration(reader, version)
    if (kind !== EntryType.commands) throw new MalformedBytes("commands", 0)
    const now = reader.float()
    const generator = makeRandom(reader.uint())
    const random = (): number => nextRandom(generator)
    // Read all of them before the first one changes anything.
    const commands: Array<readonly [string, Uint8Array]> = []
    while (!reader.atEnd) commands.push([reader.text(), reader.blob()])
    const writer = new Writer()
    for (const [name, payload] of commands) {
      writer.blob(this.applyCommand(name, payload, { now, random, version, number: ++this.commandCount }))
    }
    return writer.done()
  }

  private applyCommand(name: string, payload: Uint8Array, decided: Definition.CommandContext): Uint8Array {
    const known = this.clusterCommands.get(name)
    if (known !== undefined) return known.instance.apply(known.command, payload, decided)
    return Definition.encodeThrown(
      `the cluster does not know the command "${name}" in code version ${decided.version}. ` +
        `If it is new, set its "since" to the next code version`
    )
  }

  private applyDeclaration(reader: Reader, version: number): Uint8Array {
    if (reader.text() !== DECLARATION_MARK) throw new MalformedBytes("a declaration", 1)
    const declared = reader.uint()
    const names: Array<string> = []
    while (!reader.atEnd) names.push(reader.text())
    if (declared === version && this.declaredVersion < version) {
      this.clusterCommands = this.commandsNamed(names, version)
      this.declaredVersion = version
    }
    return new Uint8Array(0)
  }

  /** The commands with these names. Throws if this process lacks one, because the node could not apply it. */
  private commandsNamed(names: ReadonlyArray<string>, version: number): ReadonlyMap<string, KnownCommand> {
    const missing = names.filter((name) => !this.programCommands.has(name))
    if (missing.length > 0) {
      throw new ProgramTooOld(
        `this process has no command ${missing.join(", ")}, but the cluster uses it in code version ${version}. ` +
          `The node has stopped, and its data is intact. Start it with the code of the other members`
      )
    }
    return new Map(names.map((name) => [name, this.programCommands.get(name)!]))
  }

  /** The first chunk has what all objects share. Then each chunk of an object follows the name of the object. */
  snapshot(): Iterable<Uint8Array> {
    const head = new Writer()
    head.uint(SNAPSHOT_FORMAT)
    head.uint(this.commandCount)
    head.uint(this.declaredVersion + 1)
    for (const name of this.clusterCommands.keys()) head.text(name)
    return allChunks(
      head.done(),
      Array.from(objectsOf(this.clusterCommands), (name) => [name, this.instances.get(name)!.snapshot()])
    )
  }

  restoreChunks(): ChunkRestore {
    const objects = new Map<string, ChunkRestore>()
    let install: (() => void) | undefined
    let object: ChunkRestore | undefined
    return {
      add: (chunk) => {
        if (install === undefined) {
          const { known, ...head } = this.readHead(new Reader(chunk))
          for (const name of objectsOf(known)) objects.set(name, this.instances.get(name)!.restore())
          install = () => {
            this.clusterCommands = known
            this.commandCount = head.count
            this.declaredVersion = head.declaredVersion
          }
        } else if (object === undefined) object = objects.get(Buffer.from(chunk).toString())
        else {
          object.add(chunk)
          object = undefined
        }
      },
      finish: () => {
        for (const object of objects.values()) object.finish()
        install?.()
      }
    }
  }

  private readHead(reader: Reader) {
    const format = reader.uint()
    if (format !== SNAPSHOT_FORMAT)
      throw new ProgramTooOld(`the snapshot has format ${format}. Start a newer version of the application`)
    const count = reader.uint()
    const declaredVersion = reader.uint() - 1
    const names: Array<string> = []
    while (!reader.atEnd) names.push(reader.text())
    return { count, declaredVersion, known: this.commandsNamed(names, declaredVersion) }
  }

  /** Never called, because snapshots are restored in chunks. */
  restore(): never {
    throw new Error("replicated objects are restored in chunks")
  }
}

/** The objects that the cluster knows. Others have no commands yet, and older members do not have them at all. */
const objectsOf = (known: ReadonlyMap<string, KnownCommand>): ReadonlySet<string> =>
  new Set(Array.from(known.values(), ({ object }) => object))

function* allChunks(
  head: Uint8Array,
  objects: ReadonlyArray<readonly [string, Iterable<Uint8Array>]>
): Generator<Uint8Array> {
  yield head
  for (const [name, chunks] of objects) {
    for (const chunk of chunks) {
      yield Buffer.from(name)
      yield chunk
    }
  }
}
