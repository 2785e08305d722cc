/**
 * Keeps the checked entries of a load in a temporary file, in pages. So the load parses and encodes each row once, and
 * writes exactly what it has checked, even if the file changes.
 */
import * as Effect from "effect/Effect"
import type * as FileSystem from "effect/FileSystem"
import type { PlatformError } from "effect/PlatformError"
import * as Stream from "effect/Stream"
import { Value } from "@weft/domain/core/values/Value"
import type { Entry } from "@weft/domain/internal/Loader"

/** A page ends after the entry that reaches one of these. It is one transaction, which must not hold up the application. */
export const pageEntries = 1024
const pageBytes = 1024 * 1024

/** An entry's line and `seen`, and the lengths of its key and value, which follow. */
const headBytes = 20

export class Spool {
  entries = 0
  private readonly file: FileSystem.File
  private readonly pageLengths: Array<number> = []
  private page: Array<Entry> = []
  private bytes = 0
  private replacedBytes = 0

  constructor(file: FileSystem.File) {
    this.file = file
  }

  readonly add = Effect.fnUntraced({ self: this }, function* (entries: ReadonlyArray<Entry>) {
    for (const entry of entries) {
      this.page.push(entry)
      this.bytes += headBytes + entry.cell.length + entry.value.size
      this.replacedBytes += entry.replacedBytes ?? 0
      if (this.page.length === pageEntries || Math.max(this.bytes, this.replacedBytes) >= pageBytes) yield* this.flush()
    }
    this.entries += entries.length
  })

  flush(): Effect.Effect<void, PlatformError> {
    if (this.page.length === 0) return Effect.void
    const buffer = Buffer.alloc(this.bytes)
    let at = 0
    for (const { cell, line, seen, value } of this.page) {
      at = buffer.writeUInt32LE(line, at)
      at = buffer.writeDoubleLE(seen, at)
      at = buffer.writeUInt32LE(cell.length, at)
      at = buffer.writeUInt32LE(value.size, at)
      at += buffer.write(cell, at, "latin1")
      value.copyTo(buffer, at)
      at += value.size
    }
    this.pageLengths.push(this.bytes)
    this.page = []
    this.bytes = 0
    this.replacedBytes = 0
    return this.file.writeAll(buffer)
  }

  /** The pages that are flushed. */
  get pages(): Stream.Stream<ReadonlyArray<Entry>, PlatformError> {
    let position = 0
    const read = Effect.fnUntraced({ self: this }, function* (length: number) {
      const bytes = new Uint8Array(length)
      for (let filled = 0; filled < length;)
        filled += yield* this.file.read(bytes.subarray(filled), { position: BigInt(position + filled) })
      position += length
      return entriesIn(bytes)
    })
    return Stream.mapEffect(Stream.fromIterable(this.pageLengths, { chunkSize: 1 }), (length) => read(length))
  }
}

const entriesIn = (bytes: Uint8Array): ReadonlyArray<Entry> => {
  const buffer = Buffer.from(bytes.buffer)
  const entries: Array<Entry> = []
  for (let at = 0; at < bytes.length;) {
    const keyEnd = at + headBytes + buffer.readUInt32LE(at + 12)
    const end = keyEnd + buffer.readUInt32LE(at + 16)
    entries.push({
      line: buffer.readUInt32LE(at),
      seen: buffer.readDoubleLE(at + 4),
      cell: buffer.toString("latin1", at + headBytes, keyEnd),
      value: new Value(bytes.subarray(keyEnd, end))
    })
    at = end
  }
  return entries
}
