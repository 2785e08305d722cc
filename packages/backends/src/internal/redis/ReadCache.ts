/**
 * Caches what this process has read from or written to a store in Redis, all as of one version. Transactions can then
 * read without a call to the server.
 *
 * Commits of this process update the cache, unless other processes have committed in between. Each read reports what
 * others have changed.
 */
import type * as Backend from "@weft/domain/Backend"
import type {
  Cell,
  CommitRequest,
  Entry,
  Range,
  ReadReply,
  ReadRequest,
  Reply,
  Write
} from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { fromCounter, toCounter, Value } from "@weft/domain/core/values/Value"
import type { Version } from "@weft/domain/core/commits/Version"
import { appendKey, resolveTakes } from "@weft/domain/core/commits/Writes"
import { CellCache } from "@weft/domain/core/machine/CellCache"
import type { ScriptResponse, Server } from "./Server.ts"

/** Memory for cells, in bytes. */
const cellBytes = 32 * 1024 * 1024

/** Maximum number of cached ranges. Each change is compared with all of them. */
const maxRanges = 32

/** Marks a cell that has changed since it was cached. */
const outdated: Cell = { version: -1, value: new Value(new Uint8Array(3)) }

const rangeId = ({ end, limit, reverse, start }: Range): string =>
  `${reverse === true ? "-" : "+"}${limit ?? ""}:${start.length}:${start}${end}`

interface CachedRange {
  readonly range: Range
  readonly entries: ReadonlyArray<Entry>
}

export class ReadCache implements Backend.ReadCache {
  private readonly server: Server
  private readonly cells = new CellCache(cellBytes)
  private ranges = new Map<string, CachedRange>()
  private history = ""
  /** The version of the whole cache. */
  cachedVersion: Version = -1

  constructor(server: Server) {
    this.server = server
  }

  version(): Version {
    return this.cachedVersion === this.server.highestVersion && this.history === this.server.history
      ? this.cachedVersion
      : -1
  }

  cell(key: Key): Cell | "unknown" | undefined {
    const cell = this.cells.has(key) ? this.cells.get(key) : outdated
    return cell === outdated ? "unknown" : cell
  }

  range(range: Range): ReadonlyArray<Entry> | undefined {
    return this.ranges.get(rangeId(range))?.entries
  }

  /** Advances to the version of a read. `changed` has the keys that any process changed since version `since`. */
  advance({ history, version }: ScriptResponse, since: Version, changed: ReadReply["changed"]): void {
    if (history === this.history && version <= this.cachedVersion) return
    if (history !== this.history || since > this.cachedVersion || changed === undefined || changed === "unknown")
      this.clear()
    else for (const key of changed) this.put(key, outdated)
    this.history = history
    this.cachedVersion = version
  }

  /** Adds the result of a read at the current version. */
  addRead({ keys, ranges }: ReadRequest, reply: ReadReply): void {
    if (reply.version !== this.cachedVersion) return
    keys.forEach((key, i) => this.cells.set(key, reply.cells[i]))
    ranges.forEach((range, i) => {
      if (this.ranges.size >= maxRanges) this.ranges.delete(this.ranges.keys().next().value!)
      this.ranges.set(rangeId(range), { range, entries: reply.ranges[i]! })
    })
  }

  /**
   * Adds own commits of a batch that began at version `before`. If others have committed, the cache stays behind until
   * the next read.
   */
  addCommits(
    requests: ReadonlyArray<CommitRequest>,
    replies: ReadonlyArray<Reply>,
    { history }: ScriptResponse,
    before: Version
  ): void {
    if (history !== this.history || before !== this.cachedVersion) return
    for (let i = 0; i < replies.length; i++) {
      const reply = replies[i]!
      // Any other version belongs to an earlier commit, so this request changed nothing now.
      if (reply._tag !== "Committed" || reply.version !== this.cachedVersion + 1) continue
      for (const write of resolveTakes(requests[i]!.writes, reply.taken)) this.write(write, reply.version)
      this.cachedVersion = reply.version
    }
  }

  private write(write: Write, version: Version): void {
    switch (write._tag) {
      case "Set":
        this.put(write.key, { value: write.value, version })
        break
      case "Delete":
        this.put(write.key, undefined)
        break
      case "Append":
        this.put(appendKey(write, version), { value: write.value, version })
        break
      case "Add": {
        const before = this.cell(write.key)
        const sum = before === undefined ? 0 : before === "unknown" ? undefined : toCounter(before.value)
        this.put(write.key, sum === undefined ? outdated : { value: fromCounter(sum + write.delta), version })
        break
      }
      case "DeleteRange":
      case "Take":
        this.clear()
    }
  }

  private put(key: Key, cell: Cell | undefined): void {
    this.cells.set(key, cell)
    for (const [name, { range }] of this.ranges) if (range.start <= key && key < range.end) this.ranges.delete(name)
  }

  private clear(): void {
    this.cells.clear()
    this.ranges.clear()
  }
}
