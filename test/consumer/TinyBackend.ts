/**
 * A complete store on one page, written with what the packages export: a list of commits and `apply`. It is slow,
 * because every read looks at all commits. `backend.test.ts` runs the contract's suite on it.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { Backend, type Change, type ChangesRequest, type Outcome } from "@weft/domain/Backend"
import {
  Apply,
  type Cell,
  type CommitRecord,
  type Entry,
  Limits,
  type Range,
  sealRequest,
  select
} from "@weft/domain/unstable"

const limits = Limits.make({ clients: 1_000_000, recentCommits: 1_000_000, outcomesPerClient: 1_000_000 })

const makeView = () => {
  const cells = new Map<string, Cell>()
  const commits: Array<CommitRecord> = []
  const clients = new Map<string, { sequenceWatermark: number; readonly known: Map<number, Apply.Known> }>()
  const entries = (start: string, end: string): ReadonlyArray<Entry> =>
    [...cells]
      .filter(([key]) => start <= key && key < end)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, cell]) => ({ key, cell }))
  const view = (): Apply.View => ({
    version: commits.length,
    versionWatermark: 0,
    limits,
    cell: (key) => cells.get(key),
    entries,
    changed: (start, end, since) =>
      since > commits.length
        ? undefined
        : commits.slice(since).some(({ changes }) => changes.some(({ key }) => start <= key && key < end)),
    client: (name) => {
      const client = clients.get(name)
      return client && { sequenceWatermark: client.sequenceWatermark, known: (sequence) => client.known.get(sequence) }
    }
  })
  const install = (delta: Apply.Delta): void => {
    for (const [key, cell] of delta.cells) cell === undefined ? cells.delete(key) : cells.set(key, cell)
    commits.push(...delta.commits)
    for (const { committed, id, resolvedBelow, version } of delta.outcomes) {
      const client = clients.get(id.client) ?? { sequenceWatermark: 0, known: new Map<number, Apply.Known>() }
      client.sequenceWatermark = Math.max(client.sequenceWatermark, resolvedBelow)
      client.known.set(id.sequence, { committed, version })
      clients.set(id.client, client)
    }
  }
  return { cells, commits, entries, view, install }
}

const cut = (entries: ReadonlyArray<Entry>, { limit, reverse }: Range): ReadonlyArray<Entry> =>
  (reverse === true ? entries.toReversed() : entries).slice(0, limit)

/** A store in a list. */
export const layer = (): Layer.Layer<Backend> =>
  Layer.sync(Backend, () => {
    const { cells, commits, entries, install, view } = makeView()
    const commit = (requests: Parameters<typeof Apply.apply>[1]) => {
      const { delta, replies } = Apply.apply(view(), requests)
      install(delta)
      return replies
    }
    const next = (request: ChangesRequest, from: number): ReadonlyArray<Change> => {
      const to = commits.length
      if (from > to) return [{ _tag: "Gap", from, to, reason: "epoch" }]
      return commits
        .slice(from)
        .map((record) => select(record, request) ?? { _tag: "Progress", version: record.version })
    }
    return Backend.of({
      capabilities: {
        name: "tiny",
        durability: "memory",
        reach: "process",
        rules: Apply.rules,
        limits
      },
      read: ({ at, keys, ranges }) =>
        Effect.sync(() => ({
          version: commits.length,
          cells: keys.map((key) => cells.get(key)),
          ranges: ranges.map((range) => cut(entries(range.start, range.end), range)),
          ...(at === undefined || at === commits.length ? {} : { changed: "unknown" as const })
        })),
      commit: (requests) => Effect.sync(() => commit(requests)),
      changes: (request) =>
        Stream.suspend(() => {
          let from = request.from
          const pull = Effect.sync(() => next(request, from)).pipe(
            Effect.repeat({ schedule: Schedule.spaced("1 millis"), until: (found) => found.length > 0 })
          )
          return Stream.fromIterableEffectRepeat(
            Effect.tap(pull, (found) =>
              Effect.sync(() => (from = from > commits.length ? commits.length : from + found.length))
            )
          )
        }),
      outcome: (id) =>
        Effect.sync((): Outcome => {
          const [reply] = commit([sealRequest(id, 0)])
          if (reply!._tag === "Committed") return { _tag: "Committed", version: reply!.version }
          return reply!._tag === "Conflict" ? { _tag: "Rejected" } : { _tag: "Forgotten" }
        })
    })
  })
