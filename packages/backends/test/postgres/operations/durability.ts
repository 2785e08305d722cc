/**
 * Processes that commit, read and stream at random, and a check of all that they have observed against what the server
 * has kept.
 */
import { assert } from "@effect/vitest"
import { Effect, Stream } from "effect"
import type { Cell, CommitId, ReadReply, ReadRequest, Write } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Prng } from "@weft/domain/testing/Prng"
import { textOf, value } from "../../file/support.ts"
import type { Client } from "../../redis/support.ts"
import type { PostgresServer } from "../../services/postgres.ts"
import { ask } from "./support.ts"

const nameOf = ({ client, sequence }: CommitId): string => `${client}/${sequence}`

/** Each value has the id of its commit. */
const shown = (cell: Cell | undefined) => cell && `${cell.version} ${textOf(cell.value)!.trim()}`

interface LogEntry {
  readonly version: Version
  /** Null for the start of an epoch. */
  readonly key: string | null
  readonly id: string
  readonly is_set: boolean
}

const logSql = `select coalesce(c.version, l.version)::float8 as version, convert_from(c.key, 'utf8') as key,
  convert_from(l.clients[n], 'utf8') || '/' || l.sequences[n] as id, c.value is not null as is_set
from weft.log l left join unnest(l.keys, l.versions, l.new_values) c(key, version, value) on true,
  lateral (select (cardinality(l.clients) - l.version + c.version)::int as n) position
order by 1`

export class History {
  /** What replies, outcomes and streams have said: the version of a commit, or that it has none. */
  readonly outcomes: Array<readonly [id: string, version: Version | undefined]> = []
  readonly reads: Array<readonly [ReadRequest, ReadReply]> = []
  private readonly told = new Set<Version>()
  highestTold: Version = -1
  /** What the server has kept: the cells at each version, and the version of each id. */
  private readonly states = new Map<Version, ReadonlyMap<string, string>>()
  private readonly versions = new Map<string, Version>()
  private readonly cells = new Map<string, string>()
  highestKept: Version = -1

  tell(version: Version): void {
    this.told.add(version)
    this.highestTold = Math.max(this.highestTold, version)
  }

  /** Reads the log of one epoch by SQL. No process may reach the server, because the next epoch deletes that log. */
  keep(server: PostgresServer): Effect.Effect<void> {
    return Effect.map(ask<LogEntry>(server, logSql), (entries) => {
      for (const { id, is_set: isSet, key, version } of entries) {
        if (key !== null) {
          assert.strictEqual(this.versions.get(id) ?? version, version, `${id} has taken effect twice`)
          this.versions.set(id, version)
          if (isSet) this.cells.set(key, `${version} ${id}`)
          else this.cells.delete(key)
        }
        this.states.set(version, new Map(this.cells))
        this.highestKept = version
      }
    })
  }

  check(): void {
    for (const version of this.told) assert(this.states.has(version), `the lost version ${version} was seen`)
    for (const [id, version] of this.outcomes) assert.strictEqual(this.versions.get(id), version, id)
    for (const [{ keys, ranges }, reply] of this.reads) {
      const state = this.states.get(reply.version)!
      assert.deepStrictEqual(
        reply.cells.map(shown),
        keys.map((key) => state.get(key))
      )
      ranges.forEach(({ end, limit, reverse }, i) => {
        const inRange = [...state.keys()].filter((key) => key >= ranges[i]!.start && key < end).sort()
        assert.deepStrictEqual(
          reply.ranges[i]!.map(({ cell, key }) => [key, shown(cell)]),
          (reverse === true ? inRange.reverse() : inRange).slice(0, limit).map((key) => [key, state.get(key)])
        )
      })
    }
  }
}

const anyKey = (random: Prng): string => `k${random.between(10, 33)}`

const anyRemoval = (random: Prng): Write =>
  random.pick<Write>([
    { _tag: "Delete", key: anyKey(random) },
    { _tag: "Take", from: `k${random.between(1, 3)}`, to: undefined, suffix: "", limit: 1 }
  ])

/** Commits once. Some requests conflict, and some writers give up their call, and ask for its outcome instead. */
export const write = Effect.fnUntraced(function* (client: Client, history: History, random: Prng) {
  const reads = random.chance(0.25) ? [{ key: anyKey(random), version: 0 }] : []
  const empty = client.request(history.highestTold, [], { reads })
  const id = nameOf(empty.id!)
  const set: Write = { _tag: "Set", key: anyKey(random), value: value(id.padEnd(random.pick([0, 0, 400]))) }
  const commit = client.store.commit([{ ...empty, writes: [anyRemoval(random), set] }])
  if (random.chance(0.05)) {
    yield* Effect.timeoutOption(commit, random.below(20))
    const outcome = yield* client.store.outcome(empty.id!)
    if (outcome._tag === "Rejected") history.outcomes.push([id, undefined])
    if (outcome._tag === "Committed") history.outcomes.push([id, outcome.version])
    return
  }
  const [reply] = yield* commit
  assert(reply !== undefined && "version" in reply)
  history.tell(reply.version)
  history.outcomes.push([id, reply._tag === "Committed" ? reply.version : undefined])
})

export const read = Effect.fnUntraced(function* ({ store }: Client, history: History, random: Prng) {
  const ranges = Array.from({ length: random.below(3) }, () => ({
    start: random.pick(["k", "k2", anyKey(random)]),
    end: random.pick(["l", anyKey(random)]),
    limit: random.pick([1, 3, 99]),
    reverse: random.chance(0.5)
  }))
  const request = { keys: [anyKey(random), anyKey(random)], ranges }
  const before = history.highestTold
  const reply = yield* store.read(request)
  assert.isAtLeast(reply.version, before, "a read is stale")
  history.tell(reply.version)
  history.reads.push([request, reply])
})

export const follow = ({ store }: Client, history: History) =>
  Stream.runForEach(store.changes({ from: history.highestTold, values: true }), (change) =>
    Effect.sync(() => {
      history.tell(change._tag === "Gap" ? change.to : change.version)
      if (change._tag === "Commit") history.outcomes.push([nameOf(change.id), change.version])
    })
  )
