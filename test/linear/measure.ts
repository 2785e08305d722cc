/** Measures the cost of an operation in `table.ts`: reads, accesses to bytes, decodes, and calls of user functions. */
import { Array, Effect, Stream } from "effect"
import type { Backend } from "@weft/domain/Backend"
import type { Cell, Change, Entry, Range } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import * as Sim from "../../packages/domain/testing/Sim.ts"
import { counts, noCounts, type Row, type Share, type Step } from "./rows.ts"

type Service = Backend["Service"]

/**
 * Caches no decoded form, like a value with a date or a class. An operation that runs again may look up its earlier
 * results by the bytes, and call no Schema. So each access to the bytes counts.
 */
class StoredValue extends Value {
  override get bytes(): Uint8Array {
    counts.looks++
    return super.bytes
  }

  override cache(): void {}
}

const readCell = (cell: Cell | undefined): Cell | undefined => {
  counts.reads++
  return cell && { version: cell.version, value: new StoredValue(cell.value.bytes) }
}

const readChange = (change: Change): Change => {
  if (change._tag !== "Commit") return change
  const changes = change.changes.map(({ after, before, key }) => ({
    key,
    before: readCell(before),
    after: readCell(after)
  }))
  return { ...change, changes }
}

const readRange = (entries: ReadonlyArray<Entry>): ReadonlyArray<Entry> => {
  counts.reads++
  return entries.map(({ cell, key }) => ({ key, cell: readCell(cell)! }))
}

/** Each key, each range, and each cell in a range is one read. */
const counting = (server: Service): Service => {
  const sync = server.sync!
  const reads = {
    cell: (key: string) => readCell(sync.cell(key)),
    range: (range: Range) => readRange(sync.range(range))
  }
  const get = (_: typeof sync, name: keyof typeof sync) => {
    const member = name === "cell" || name === "range" ? reads[name] : sync[name]
    return typeof member === "function" ? member.bind(sync) : member
  }
  return {
    ...server,
    sync: new Proxy(sync, { get }),
    changes: (request) => Stream.map(server.changes(request), readChange),
    read: (request) =>
      Effect.map(server.read(request), (reply) => ({
        ...reply,
        cells: reply.cells.map(readCell),
        ranges: reply.ranges.map(readRange)
      }))
  }
}

export const stores = {
  "in memory": counting,
  "on a remote store": (server: Service) => FarStore.uncached(counting(server))
}

const shareOf = (n: number, own: ReadonlyArray<number>): Share => ({ n, own, one: own[own.length >> 1]! })

/** The ways to call an operation on a collection with these numbers. */
export const callers = {
  alone: (row: Row, all: ReadonlyArray<number>): Step => row.call(shareOf(all.length, all)),
  "eight at once": (row: Row, all: ReadonlyArray<number>): Step =>
    Effect.forEach(Array.chunksOf(all, all.length / 8), (own) => row.call(shareOf(all.length, own)), { concurrency: 8 })
}

/** Reports would add reads of their own. */
const options = { reportInterval: 0 }

/** One process fills a new store with n numbers. Returns the cost of the calls in another one. */
export const measure = (row: Row, n: number, connect: (server: Service) => Service, call: typeof callers.alone) => {
  const server = MemoryBackend.make()
  const all = Array.range(0, n - 1)
  const program = Effect.gen(function* () {
    const { run } = yield* FarStore.openProcess(connect(server), options)
    // What a process does only at its first use of a collection does not count as a cost of the operation.
    yield* run(row.fill(Array.empty()))
    yield* Effect.scoped(Effect.flatMap(FarStore.openProcess(server, options), (other) => other.run(row.fill(all))))
    Object.assign(counts, noCounts())
    yield* run(Effect.timeout(call(row, all), "1 hour"))
    return { ...counts }
  })
  // The cast is right: a row needs only a store.
  return Sim.make({ idleIterations: 1 }).run(Effect.scoped(program) as Effect.Effect<typeof counts, unknown>)
}
