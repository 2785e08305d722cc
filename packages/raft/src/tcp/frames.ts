/**
 * Splits the TCP connection between two Raft nodes into messages. Each message is sent as a frame: the length of the
 * payload (4 bytes), its CRC-32 (4 bytes), and the payload. Numbers are big endian. A frame without a payload is a
 * keep-alive.
 */
import { crc32 } from "node:zlib"

/** Length of the header of a frame. */
export const headBytes = 8

/** The bytes do not follow the protocol: corruption, or another program. The connection must be closed. */
export class BadFrame extends Error {
  override readonly name = "BadFrame"
}

const writeUint32 = (bytes: Uint8Array, value: number, at: number): void => {
  for (let i = 0; i < 4; i++) bytes[at + i] = value >>> (24 - 8 * i)
}

/** Returns a payload with free bytes for the header. */
export const withHead = (payload: Uint8Array): ReadonlyArray<Uint8Array> => {
  const bytes = new Uint8Array(headBytes + payload.length)
  bytes.set(payload, headBytes)
  return [bytes]
}

/**
 * Makes a frame of a payload in any number of arrays, whose first `headBytes` bytes are free. Writes the header there.
 * Returns the length of the frame.
 */
export const closeFrame = (chunks: ReadonlyArray<Uint8Array>): number => {
  let length = 0
  let checksum = 0
  for (const chunk of chunks) {
    checksum = crc32(length === 0 ? chunk.subarray(headBytes) : chunk, checksum)
    length += chunk.length
  }
  writeUint32(chunks[0]!, length - headBytes, 0)
  writeUint32(chunks[0]!, checksum, 4)
  return length
}

export const keepAliveFrame = new Uint8Array(headBytes)

/** Cuts a stream of bytes into frames. It stores no more bytes than have arrived. */
export class FrameReader {
  /** Longest payload that is accepted, in bytes. */
  maxBytes: number
  private readonly onFrame: (payload: Uint8Array) => void
  /** The beginning of an incomplete frame. */
  private chunks: Array<Buffer> = []
  private stored = 0
  /** Bytes of the current frame, or of its header as long as that is incomplete. */
  private wanted = headBytes

  constructor(maxBytes: number, onFrame: (payload: Uint8Array) => void) {
    this.maxBytes = maxBytes
    this.onFrame = onFrame
  }

  /** Calls `onFrame` for each complete frame. Payloads share the memory of the chunks. Throws `BadFrame`. */
  push(chunk: Buffer): void {
    this.chunks.push(chunk)
    this.stored += chunk.length
    if (this.stored < this.wanted) return
    // Joining only when a frame is complete copies each byte at most twice, however small the chunks are.
    let bytes = this.chunks.length === 1 ? chunk : Buffer.concat(this.chunks)
    while (bytes.length >= headBytes) {
      const length = bytes.readUInt32BE(0)
      if (length > this.maxBytes)
        throw new BadFrame(`a frame of ${length} bytes, but maxFrameBytes is ${this.maxBytes}`)
      const end = headBytes + length
      if (bytes.length < end) break
      const payload = bytes.subarray(headBytes, end)
      if (crc32(payload) !== bytes.readUInt32BE(4)) throw new BadFrame("a frame has a wrong checksum")
      bytes = bytes.subarray(end)
      this.onFrame(payload)
    }
    this.chunks = bytes.length === 0 ? [] : [bytes]
    this.stored = bytes.length
    this.wanted = bytes.length < headBytes ? headBytes : headBytes + bytes.readUInt32BE(0)
  }
}
