/**
 * The state machine that simulated Raft clusters replicate: registers, queues, sets and locks by a numeric key. It is
 * small enough to check for linearizability and to snapshot after every few entries.
 *
 * It keeps a chain: a 32-bit hash over every command ever applied, which snapshots include. Replicas with equal chains
 * at one index have applied the same commands in the same order. So one number per entry checks state-machine safety,
 * and shows at once if a restored snapshot lost or repeated a command.
 */
import type { ApplyContext } from "../../../src/core/clients/StateMachine.ts"
import { invariant } from "./invariant.ts"

/**
 * The operations of a command. Reads are commands, too, when a client sends them through the log. `bump` adds to a
 * register. `explode` throws.
 */
export const operations = [
  "write",
  "cas",
  "read",
  "offer",
  "poll",
  "add",
  "remove",
  "has",
  "acquire",
  "release",
  "bump",
  "explode"
] as const
export type OperationName = (typeof operations)[number]

/** A command on one key. Numbers are below 2^32. */
export interface Command {
  readonly op: OperationName
  readonly key: number
  /** The value written, offered or added, or the owner of a lock. */
  readonly value: number
  /** Only for `cas`: the value that the key must have. */
  readonly expected: number
  /** Number of the command in the run, to check that it is executed once. 0 if it may be executed more often. */
  readonly id: number
}

/** The response to a command. `ok` is false if it had no effect (failed cas, empty queue, lock held). */
export interface CommandResult {
  readonly ok: boolean
  readonly value: number
}

const headerBytes = 18

const putNumber = (bytes: Uint8Array, at: number, value: number): void => {
  bytes[at] = value & 0xff
  bytes[at + 1] = (value >>> 8) & 0xff
  bytes[at + 2] = (value >>> 16) & 0xff
  bytes[at + 3] = value >>> 24
}

const getNumber = (bytes: Uint8Array, at: number): number =>
  ((bytes[at] as number) |
    ((bytes[at + 1] as number) << 8) |
    ((bytes[at + 2] as number) << 16) |
    ((bytes[at + 3] as number) << 24)) >>>
  0

/** Encodes a command. `padding` bytes are added so that limits in bytes are reached. */
export const encodeCommand = (command: Command, padding: number): Uint8Array => {
  const bytes = new Uint8Array(headerBytes + padding)
  bytes[0] = operations.indexOf(command.op)
  putNumber(bytes, 1, command.key)
  putNumber(bytes, 5, command.value)
  putNumber(bytes, 9, command.expected)
  putNumber(bytes, 13, command.id)
  bytes[17] = padding & 0xff
  return bytes
}

export const decodeCommand = (bytes: Uint8Array): Command => {
  const op = operations[bytes[0] as number]
  invariant(
    op !== undefined && bytes.length >= headerBytes,
    "a command arrives as it was proposed",
    () => `bytes ${bytes}`
  )
  return {
    op,
    key: getNumber(bytes, 1),
    value: getNumber(bytes, 5),
    expected: getNumber(bytes, 9),
    id: getNumber(bytes, 13)
  }
}

export const encodeResult = (result: CommandResult): Uint8Array => {
  const bytes = new Uint8Array(5)
  bytes[0] = result.ok ? 1 : 0
  putNumber(bytes, 1, result.value)
  return bytes
}

export const decodeResult = (bytes: Uint8Array): CommandResult => ({ ok: bytes[0] === 1, value: getNumber(bytes, 1) })

const mix = (hash: number, value: number): number => Math.imul(hash ^ value, 0x01000193) ^ (hash >>> 15)

/** Hashes bytes, for chains and to compare entries. Cost O(bytes). */
export const hashBytes = (seed: number, bytes: Uint8Array): number => {
  let hash = seed | 0
  for (let i = 0; i < bytes.length; i++) hash = mix(hash, bytes[i] as number)
  return hash | 0
}

/** User code sometimes throws a value that is not an Error. */
const fail = (id: number): never => {
  const text = `command ${id} fails by design`
  const cause: unknown = id % 2 === 0 ? new Error(text) : text
  throw cause
}

const refused: CommandResult = { ok: false, value: 0 }

export class Machine {
  /** Registers and lock owners by key. 0 means "never written" or "free". */
  private registers = new Map<number, number>()
  private lists = new Map<number, Array<number>>()
  /** Hash over all commands applied so far. */
  chain = 0x811c9dc5 | 0
  /** Number of commands ever applied, including those in restored snapshots. */
  applied = 0

  /**
   * Applies an encoded command. Deterministic: the response and the next state depend only on state, bytes and context.
   * `explode` throws and leaves the state unchanged, like a faulty command of a user.
   */
  apply(bytes: Uint8Array, context: ApplyContext, executed: (id: number) => void): Uint8Array {
    const command = decodeCommand(bytes)
    if (command.op === "explode") fail(command.id)
    if (command.id !== 0) executed(command.id)
    this.chain = hashBytes(mix(this.chain, bytes.length + context.version), bytes)
    this.applied++
    return encodeResult(this.execute(command))
  }

  /** Reads a key without going through the log. */
  query(bytes: Uint8Array): Uint8Array {
    const command = decodeCommand(bytes)
    invariant(command.op === "read" || command.op === "has", "a query changes nothing", () => command.op)
    return encodeResult(this.execute(command))
  }

  private execute({ expected, key, op, value }: Command): CommandResult {
    const current = this.registers.get(key) ?? 0
    switch (op) {
      case "read":
        return { ok: true, value: current }
      case "write":
        this.registers.set(key, value)
        return { ok: true, value: current }
      case "bump":
        this.registers.set(key, (current + value) >>> 0)
        return { ok: true, value: (current + value) >>> 0 }
      case "cas":
        if (current !== expected) return { ok: false, value: current }
        this.registers.set(key, value)
        return { ok: true, value: current }
      case "acquire":
        if (current !== 0) return { ok: false, value: current }
        this.registers.set(key, value)
        return { ok: true, value }
      case "release":
        if (current !== value) return { ok: false, value: current }
        this.registers.set(key, 0)
        return { ok: true, value }
      case "explode":
        return refused
      default:
        return this.executeOnList(op, key, value)
    }
  }

  private executeOnList(op: "offer" | "poll" | "add" | "remove" | "has", key: number, value: number): CommandResult {
    let list = this.lists.get(key)
    if (op === "has") return { ok: list !== undefined && list.includes(value), value }
    if (list === undefined) this.lists.set(key, (list = []))
    switch (op) {
      case "offer":
        list.push(value)
        return { ok: true, value }
      case "poll": {
        const first = list.shift()
        return first === undefined ? refused : { ok: true, value: first }
      }
      case "add":
        if (list.includes(value)) return { ok: false, value }
        list.push(value)
        return { ok: true, value }
      case "remove": {
        const at = list.indexOf(value)
        if (at === -1) return { ok: false, value }
        list.splice(at, 1)
        return { ok: true, value }
      }
    }
  }

  /** Encodes the whole state. The order of the bytes depends only on the state. */
  snapshot(): Uint8Array {
    const numbers: Array<number> = [this.chain, this.applied, this.registers.size]
    for (const key of [...this.registers.keys()].sort((a, b) => a - b))
      numbers.push(key, this.registers.get(key) as number)
    for (const key of [...this.lists.keys()].sort((a, b) => a - b)) {
      const list = this.lists.get(key) as ReadonlyArray<number>
      numbers.push(key, list.length, ...list)
    }
    const bytes = new Uint8Array(numbers.length * 4)
    numbers.forEach((number, i) => putNumber(bytes, i * 4, number))
    return bytes
  }

  /** Replaces the state by that of a snapshot. */
  restore(bytes: Uint8Array): void {
    let at = 0
    const read = (): number => {
      const value = getNumber(bytes, at)
      at += 4
      return value
    }
    this.chain = read() | 0
    this.applied = read()
    this.registers = new Map()
    this.lists = new Map()
    for (let left = read(); left > 0; left--) {
      const key = read()
      this.registers.set(key, read())
    }
    while (at < bytes.length) {
      const key = read()
      const list: Array<number> = []
      for (let left = read(); left > 0; left--) list.push(read())
      this.lists.set(key, list)
    }
  }
}
