/**
 * The reference store of the tests: all other stores must give the same replies. It keeps cells in a map and commits in
 * a list, which is slow but simple.
 */
import * as Apply from "../../src/core/commits/Apply.ts"
import type {
  CommitId,
  CommitRecord,
  CommitRequest,
  Cell,
  Entry,
  Outcome,
  Reply
} from "../../src/core/commits/Commit.ts"
import type { Key } from "../../src/core/keys/Key.ts"
import * as Limits from "../../src/core/commits/Limits.ts"
import { sealRequest } from "../../src/core/machine/Machine.ts"
import * as Version from "../../src/core/commits/Version.ts"

interface Client {
  /** Requests with a lower sequence number are forgotten. */
  sequenceWatermark: number
  readonly known: Map<number, Apply.Known>
}

export class Model implements Apply.View {
  readonly limits: Limits.Limits
  /** No client is ever forgotten, so no base is too old. */
  readonly versionWatermark = Version.none
  version: Version.Version
  readonly cells = new Map<Key, Cell>()
  readonly commits: Array<CommitRecord> = []
  private readonly clients = new Map<string, Client>()
  /** Commits up to this version are forgotten. */
  private readonly firstVersion: Version.Version

  constructor(limits: Partial<Limits.Limits> = {}, version: Version.Version = Version.none) {
    this.limits = Limits.make(limits)
    this.version = version
    this.firstVersion = version
  }

  cell(key: Key): Cell | undefined {
    return this.cells.get(key)
  }

  entries(start: Key, end: Key): ReadonlyArray<Entry> {
    return [...this.cells]
      .filter(([key]) => start <= key && key < end)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, cell]) => ({ key, cell }))
  }

  changed(start: Key, end: Key, since: Version.Version): boolean | undefined {
    if (since > this.version || since < this.lowWatermark) return undefined
    return this.commits.some(
      ({ changes, version }) => version > since && changes.some(({ key }) => start <= key && key < end)
    )
  }

  /** The version before the oldest remembered commit. */
  get lowWatermark(): Version.Version {
    return Math.max(this.firstVersion, this.version - this.limits.recentCommits)
  }

  client(name: string): Apply.ClientView | undefined {
    const client = this.clients.get(name)
    return client && { sequenceWatermark: client.sequenceWatermark, known: (sequence) => client.known.get(sequence) }
  }

  commit(batch: ReadonlyArray<CommitRequest>): ReadonlyArray<Reply> {
    const { delta, replies } = Apply.apply(this, batch)
    this.version = delta.version
    for (const [key, cell] of delta.cells) {
      if (cell === undefined) this.cells.delete(key)
      else this.cells.set(key, cell)
    }
    this.commits.push(...delta.commits)
    for (const { committed, id, resolvedBelow, version } of delta.outcomes) {
      const client = this.clients.get(id.client) ?? { sequenceWatermark: 0, known: new Map<number, Apply.Known>() }
      client.sequenceWatermark = Math.max(
        client.sequenceWatermark,
        resolvedBelow,
        id.sequence - this.limits.outcomesPerClient + 1
      )
      client.known.set(id.sequence, { committed, version })
      this.clients.set(id.client, client)
    }
    return replies
  }

  outcome(id: CommitId): Outcome {
    const [reply] = this.commit([sealRequest(id, Version.none)])
    if (reply!._tag === "Committed") return { _tag: "Committed", version: reply!.version }
    return reply!._tag === "Conflict" ? { _tag: "Rejected" } : { _tag: "Forgotten" }
  }
}
