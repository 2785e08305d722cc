/**
 * The stream of a WebSocket on a server. It counts the memory of the messages that wait in it, in both directions, in
 * the account of its connection. By these accounts, `limits/Memory.ts` bounds the memory of all browser clients.
 */
import { Duplex, type DuplexOptions } from "node:stream"
import type { Account } from "../limits/Memory.ts"

/** The memory overhead of a message, in bytes. */
const messageBytes = 256

/** The account is exact to within this many bytes. Most messages are smaller, and then cost no work. */
const stepBytes = 16 * 1024

/**
 * Each byte counts twice. An incoming byte may take two bytes in a string, and an outgoing message may be copied once
 * when messages are joined.
 */
const bytesOf = (length: number): number => messageBytes + 2 * length

export class CountedStream extends Duplex {
  readonly #account: Account
  /** Bytes that have arrived and that the server has not read. */
  #unread = 0
  /** Bytes of a line whose end has not arrived. The parser keeps them. */
  #unfinished = 0
  #unsent = 0
  /** The bytes that were still unsent at the end of an iteration of the event loop. */
  #stuck = 0
  /** The bytes of this stream that are currently charged to the account. */
  #counted = 0
  #isScheduled = false

  constructor(account: Account, options: DuplexOptions) {
    super(options)
    this.#account = account
  }

  override push(message: Buffer): boolean {
    const end = message.lastIndexOf("\n")
    this.#unfinished = (end < 0 ? this.#unfinished : 0) + bytesOf(message.length - end - 1)
    this.#unread += bytesOf(message.length)
    this.#count()
    return super.push(message)
  }

  override read(size?: number): unknown {
    const bytes: unknown = super.read(size)
    if (this.readableLength === 0) this.#unread = 0
    this.#count()
    return bytes
  }

  /** No writer of a connection passes a callback. */
  override write(message: Uint8Array | string): boolean {
    const bytes = bytesOf(Buffer.byteLength(message))
    this.#unsent += bytes
    this.#countUnsentSoon()
    return super.write(message, () => {
      this.#unsent -= bytes
      this.#countUnsentSoon()
    })
  }

  #count(): void {
    const growth = this.#unread + this.#unfinished + this.#stuck - this.#counted
    if (Math.abs(growth) < stepBytes) return
    this.#counted += growth
    this.#account.add(growth)
  }

  /**
   * One commit may send a large frame to each of thousands of browser clients. Only what the network does not take
   * immediately counts.
   */
  #countUnsentSoon(): void {
    if (this.#isScheduled || Math.abs(this.#unsent - this.#stuck) < stepBytes) return
    this.#isScheduled = true
    setImmediate(() => {
      this.#isScheduled = false
      this.#stuck = this.#unsent
      this.#count()
    })
  }
}
