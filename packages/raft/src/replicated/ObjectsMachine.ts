/**
 * The state machine that a Raft node runs for replicated objects. Passes each command in the log to its object.
 *
 * A node either applies a command as all others do, or stops. Each release has a *declaration* of its objects and their
 * Schemas. `Agreement` compares these, and keeps commands out of the log that a member could not read. `DigestChecks`
 * notices differences that no declaration shows, such as a changed function.
 */
import { MalformedBytes, Reader, Writer } from "../core/encoding/Bytes.ts"
import { nextRandom, makeRandom } from "../core/Random.ts"
import { errorText, ProgramTooOld } from "../core/clients/Replica.ts"
import {
  type ApplyContext,
  type ChunkRestore,
  defaultLimits,
  type Limits,
  type NodeId,
  type StateMachine
} from "../core/Types.ts"
import { type Optional, withDefaults } from "../core/knownOptions.ts"
import { Agreement, type Saved } from "./Agreement.ts"
import { type Declaration, declaredSettings, entryOf, sorted } from "./Declaration.ts"
import * as Definition from "./Definition.ts"
import { DigestChecks } from "./DigestChecks.ts"
import { EntryType, type Notice, readNotice } from "./Notice.ts"
import { conflict } from "./Shape.ts"

/** No release has written a lower one. 3 added the order of keys, and the JSON that a Schema does not declare. */
const SNAPSHOT_FORMAT = 3

/** The first chunk of a snapshot, after the format. */
interface SnapshotHead extends Saved {
  readonly commandCount: number
  /** The declaration of the node that made the snapshot. */
  readonly writer: Declaration
}

interface KnownCommand {
  readonly object: string
  readonly command: string
  readonly since: number
  readonly instance: Definition.Instance
}

const commandIn = (declaration: Declaration | undefined, { command, object }: KnownCommand) =>
  entryOf(entryOf(declaration?.objects, object)?.commands, command)

/** The name of a command in the log. */
export const nameOf = (object: string, command: string): string => `${object}.${command}`

/** A command as it goes to the log: its name as UTF-8, and its encoded payload. */
export interface EncodedCommand {
  readonly name: Uint8Array
  readonly payload: Uint8Array
}

/** An upper bound of the bytes that a command takes in an entry. */
export const bytesOfCommand = ({ name, payload }: EncodedCommand): number => name.length + payload.length + 8
/** An upper bound of the bytes of an entry before its first command. */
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
  readonly agreement: Agreement
  readonly checks: DigestChecks
  /** Called when an object was dropped. */
  onDrop = (): void => {}
  /** Number of commands applied so far. */
  private commandCount = 0
  /** All commands of this process. */
  private readonly ownCommands = new Map<string, KnownCommand>()

  constructor(
    definitions: Readonly<Record<string, Definition.Definition<unknown, Definition.Commands>>>,
    { id, limits = {} }: { readonly id: NodeId; readonly limits?: Optional<Limits> | undefined }
  ) {
    const instances = new Map<string, Definition.Instance>()
    for (const [object, definition] of Object.entries(definitions)) {
      const instance = definition.start()
      instances.set(object, instance)
      for (const [command, schemas] of Object.entries(definition.commands)) {
        const name = nameOf(object, command)
        if (this.ownCommands.has(name))
          throw new Error(`two commands are called ${name}. Rename an object or a command`)
        this.ownCommands.set(name, { object, command, since: Definition.sinceOf(definition, schemas), instance })
      }
    }
    this.instances = instances
    this.supports = Math.max(0, ...[...this.ownCommands.values()].map(({ since }) => since))
    const { maxSessionBytes, maxSessionResults, maxSessions } = withDefaults(defaultLimits, limits)
    this.agreement = new Agreement({
      limits: declaredSettings({ maxSessionBytes, maxSessionResults, maxSessions }),
      objects: sorted(Array.from(instances, ([name, { declaration }]) => [name, declaration]))
    })
    this.checks = new DigestChecks(id)
  }

  /** Whether the declaration of the cluster has all that a command of this process uses. */
  accepts(command: EncodedCommand): boolean {
    return this.agreement.isOwnAgreed || this.missingPart(this.agreement.agreed, command) === undefined
  }

  /** Names the members that can't read a command of this process, and what each of them lacks. */
  obstacles(command: EncodedCommand, members: ReadonlyArray<NodeId>): ReadonlyArray<string> {
    return members.flatMap((member) => {
      const declaration = this.agreement.announced.get(member)
      if (declaration === undefined) return [`member "${member}" has not announced its release yet`]
      const lack = this.missingPart(declaration, command)
      return lack === undefined ? [] : [`member "${member}" does not know ${lack}`]
    })
  }

  private missingPart(declaration: Declaration | undefined, { name, payload }: EncodedCommand): string | undefined {
    const text = Buffer.from(name).toString()
    const known = this.ownCommands.get(text)!
    const declared = commandIn(declaration, known)
    if (declared === undefined) return `the command ${text}`
    const path = known.instance.unknownPart(known.command, payload, declared.payload)
    return path === undefined ? undefined : `payload${path} of ${text}`
  }

  /**
   * Returns the objects that have had a command. Only these are in snapshots and digests. The other objects have their
   * initial state, and some members may not have them at all.
   */
  private usedInstances() {
    return Array.from(this.agreement.used, (name) => [name, this.instances.get(name)!] as const)
  }

  apply(bytes: Uint8Array, { index, version }: ApplyContext): Uint8Array {
    const reader = new Reader(bytes)
    const kind = reader.byte()
    if (kind === EntryType.notice) {
      this.applyNotice(readNotice(reader), index)
      return new Uint8Array(0)
    }
    if (kind !== EntryType.commands) throw new MalformedBytes("commands", 0)
    const now = reader.float()
    const generator = makeRandom(reader.uint())
    const random = (): number => nextRandom(generator)
    // Decode all commands before applying the first, so that a malformed entry changes nothing.
    const commands: Array<readonly [string, Uint8Array]> = []
    while (!reader.atEnd) commands.push([reader.text(), reader.blob()])
    this.checks.isDue = true
    const writer = new Writer()
    for (const [name, payload] of commands) {
      writer.blob(this.applyCommand(name, payload, { now, random, version, number: ++this.commandCount }))
    }
    return writer.done()
  }

  private applyCommand(name: string, payload: Uint8Array, decided: Definition.CommandContext): Uint8Array {
    const known = this.ownCommands.get(name)
    const { agreed, isOwnAgreed } = this.agreement
    if (known === undefined) this.checkNotAgreed(name)
    if (known === undefined || !(isOwnAgreed || commandIn(agreed, known) !== undefined))
      return Definition.encodeThrown(`the cluster does not know the command "${name}"`)
    this.agreement.used.add(known.object)
    return known.instance.apply(known.command, payload, decided)
  }

  /**
   * Called for a command that this process does not have. The process may have been allowed to start without the
   * command's object, because that object was unused. If the cluster's declaration has the command, the other nodes
   * apply it. In that case, this method throws `ProgramTooOld`, which stops the node.
   */
  private checkNotAgreed(name: string): void {
    const { agreed } = this.agreement
    for (const [object, { commands }] of Object.entries(agreed?.objects ?? {})) {
      if (Object.keys(commands).some((command) => nameOf(object, command) === name))
        this.agreement.check(agreed, new Set([object]))
    }
  }

  private applyNotice(notice: Notice, index: number): void {
    switch (notice._tag) {
      case "Announce":
        this.checks.restarted(notice.node, notice.run === this.agreement.run)
        return this.agreement.apply(notice)
      case "Adopt":
        return this.agreement.apply(notice)
      case "Drop":
        if (!this.agreement.used.delete(notice.object)) return
        this.instances.get(notice.object)!.reset()
        return this.onDrop()
      case "Check": {
        const states = this.usedInstances().map(([name, instance]) => [name, instance.digest()] as const)
        return this.checks.begin(index, notice.voters, states)
      }
      case "Report":
        return this.checks.add(notice)
      default:
        throw new ProgramTooOld(`log entry ${index} is of an unknown kind. Start a newer Weft`)
    }
  }

  /**
   * Whether the node may make a snapshot. A snapshot replaces the log. If the state is wrong, that would destroy the
   * only source from which fixed code can compute the right state. So the state must be verified first.
   */
  wantsSnapshot(occasion: "due" | "stop"): boolean {
    return this.checks.isVerified && (occasion === "due" || this.checks.problem === undefined)
  }

  /**
   * The first chunk is the `SnapshotHead`. After it, chunks alternate: the name of an object, then one chunk of that
   * object's state.
   */
  snapshot(): Iterable<Uint8Array> {
    const { agreement, commandCount } = this
    const head = new Writer()
    head.uint(SNAPSHOT_FORMAT)
    head.text(JSON.stringify({ ...agreement.save(), commandCount, writer: agreement.own } satisfies SnapshotHead))
    return allChunks(
      head.done(),
      this.usedInstances().map(([name, instance]) => [name, instance.snapshot()])
    )
  }

  restoreChunks(): ChunkRestore {
    const objects = new Map<string, ChunkRestore>()
    let head: SnapshotHead | undefined
    let object: ChunkRestore | undefined
    return {
      add: (chunk) => {
        if (head === undefined) {
          head = this.readHead(new Reader(chunk))
          for (const name of head.used) objects.set(name, this.restoreOf(name, head.writer))
        } else if (object === undefined) object = objects.get(Buffer.from(chunk).toString())
        else {
          object.add(chunk)
          object = undefined
        }
      },
      finish: () => {
        for (const object of objects.values()) object.finish()
        for (const name of this.agreement.used) if (!objects.has(name)) this.instances.get(name)!.reset()
        this.agreement.restore(head!)
        this.commandCount = head!.commandCount
        this.checks.isDue = true
      }
    }
  }

  private readHead(reader: Reader): SnapshotHead {
    const format = reader.uint()
    if (format !== SNAPSHOT_FORMAT)
      throw new ProgramTooOld(`the snapshot has format ${format}. Start a newer version of the application`)
    const head = JSON.parse(reader.text()) as SnapshotHead
    this.agreement.check(head.agreed, new Set(head.used))
    return head
  }

  /**
   * Returns the restore of one object. The snapshot may come from a newer release, whose functions have put values into
   * the state that this process's Schema lacks. Decoding would silently drop these, so the restore stops the node
   * instead.
   */
  private restoreOf(name: string, writer: Declaration): ChunkRestore {
    const instance = this.instances.get(name)!
    const restore = instance.restore()
    const lacks = conflict(writer.objects[name]!.state, instance.declaration.state, `${name}: state`)
    if (lacks === undefined) return restore
    const add = (chunk: Uint8Array): void => {
      if (instance.readsAll(chunk)) return restore.add(chunk)
      throw new ProgramTooOld(
        `a snapshot has values that this process can't read (${lacks}). ` +
          `The node has stopped, and its data is intact. Start it with the newer release`
      )
    }
    return { ...restore, add }
  }

  /** Never called, because snapshots are restored in chunks. */
  restore(): never {
    throw new Error("replicated objects are restored in chunks")
  }
}

function* allChunks(
  head: Uint8Array,
  objects: ReadonlyArray<readonly [string, Iterable<Uint8Array>]>
): Generator<Uint8Array> {
  yield head
  for (const [name, chunks] of objects) {
    try {
      for (const chunk of chunks) {
        yield Buffer.from(name)
        yield chunk
      }
    } catch (cause) {
      throw new Error(
        `no snapshot can keep the state of ${name}: ${errorText(cause)}. ` +
          `Nothing is lost, but the log grows until a command has corrected that part of the state`,
        { cause }
      )
    }
  }
}
