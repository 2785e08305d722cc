/**
 * Combines reads of many fibers into few calls to Redis. Reads that arrive while a call is in progress are sent
 * together with the next one.
 */
import type { Cell, Entry, Range, ReadReply, ReadRequest } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import { capEnd } from "./commitCodec.ts"
import { scriptOf } from "./Connection.ts"
import { readScriptText } from "./luaRead.ts"
import type { ReadCache } from "./ReadCache.ts"
import type { Reader, Writer } from "../shared/msgpack.ts"
import type { Server } from "./Server.ts"

/** Maximum number of calls at once. */
const maxCalls = 1

/** Maximum number of reads per call. */
const maxReads = 256

export const readScript = scriptOf(readScriptText)

interface QueuedRead {
  readonly request: ReadRequest
  readonly resolve: (reply: ReadReply) => void
  readonly reject: (error: unknown) => void
}

export class ReadBatcher {
  private readonly server: Server
  private readonly memory: ReadCache
  private queue: Array<QueuedRead> = []
  private calls = 0

  constructor(server: Server, memory: ReadCache) {
    this.server = server
    this.memory = memory
  }

  read(request: ReadRequest): Promise<ReadReply> {
    return new Promise((done, failed) => {
      this.queue.push({ request, resolve: done, reject: failed })
      if (this.calls < maxCalls && this.queue.length === 1) setImmediate(() => this.sendNext())
    })
  }

  private sendNext(): void {
    while (this.calls < maxCalls && this.queue.length > 0) {
      const reads = this.queue.splice(0, maxReads)
      this.calls++
      void this.send(reads)
    }
  }

  private async send(reads: ReadonlyArray<QueuedRead>): Promise<void> {
    try {
      const { memory } = this
      const since = memory.cachedVersion
      const changedKeysOnly = { keys: [], ranges: [], at: since }
      const answer = await this.server.call(readScript, (to) => {
        to.array(reads.length + 1)
        writeRead(to, changedKeysOnly)
        for (const { request } of reads) writeRead(to, request)
      })
      const { rest, version } = answer
      rest.array()
      memory.advance(answer, since, readReply(rest, changedKeysOnly, version).changed)
      for (const { resolve: done, request } of reads) {
        const reply = readReply(rest, request, version)
        memory.addRead(request, reply)
        done(reply)
      }
    } catch (error) {
      for (const { reject: failed } of reads) failed(error)
    } finally {
      this.calls--
      this.sendNext()
    }
  }
}

const writeRead = (to: Writer, { at, keys, ranges }: ReadRequest): void => {
  to.array(3).array(keys.length)
  for (const key of keys) to.text(key)
  to.array(ranges.length * 4)
  for (const range of ranges) writeRange(to, range)
  to.number(at ?? -1)
}

const writeRange = (to: Writer, { end, limit, reverse, start }: Range): void => {
  to.text(start).text(capEnd(end))
  to.number(limit === undefined || limit === Infinity ? -1 : limit).boolean(reverse === true)
}

const readReply = (from: Reader, { at, keys, ranges }: ReadRequest, version: number): ReadReply => {
  const parts = from.array()
  from.array()
  const cells = keys.map(() => readCell(from))
  from.array()
  const found = ranges.map(() =>
    Array.from({ length: from.array() / 2 }, (): Entry => ({ key: from.text(), cell: readCell(from)! }))
  )
  const reply: ReadReply = { version, cells, ranges: found }
  if (parts < 3 || at === undefined) return reply
  if (from.takeFalse()) return { ...reply, changed: "unknown" }
  return { ...reply, changed: Array.from({ length: from.array() }, () => from.text()) }
}

/** A stored cell: its version (float64), then the value. */
export const readCell = (from: Reader): Cell | undefined => {
  if (from.takeFalse()) return undefined
  const version = from.peekDouble()
  return { version, value: new Value(from.bytes(8)!) }
}
