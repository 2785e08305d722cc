/**
 * Prefilters collections for the checks of `weft problems`: it finds the *calm* ones, with one call for hundreds of
 * them. A calm collection has no jobs or items that could be overdue or dead, and its counters can be read. So a check
 * for problems need not read it.
 *
 * A *probe* has the few reads that tell this for one collection. It must cover each cell in which the full checks of
 * that kind could find a problem. In doubt, a collection is not calm: that only costs the calls of its own check.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import { isStoreFailure } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { storeNow } from "../../backend/time/storeTime.ts"
import type { Cell, ReadReply } from "../../core/commits/Commit.ts"
import { generationsKey, generationsOf } from "../../core/commits/Generations.ts"
import { type Reads, sizeOf } from "../../core/commits/Reads.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { type KeySpan, keysWithin } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import { toCounter } from "../../core/values/Value.ts"
import { lettersOf } from "../../data/collections/topic/Backlog.ts"
import { subscriptionPrefixOf } from "../../data/collections/topic/Cursor.ts"
import { revisionKey } from "../../data/schema/registry/revision.ts"
import { Store } from "../../stm/store/Store.ts"
import { JobCells } from "../../work/jobs/stored/JobCells.ts"
import { controlsKey, storedControls } from "../../work/jobs/stored/limits/controls.ts"
import { OutboxCells } from "../../work/jobs/stored/OutboxCells.ts"
import type { State } from "../../work/jobs/types/JobTypes.ts"

type Reply = Pick<ReadReply, "cells" | "ranges">

/** The maximum number of keys and ranges in one call. Redis serves no other client during a call. */
const maxCallReads = 4_000

/**
 * Makes many reads in few calls. If the store refuses a call, for example for one corrupted cell, each half is sent by
 * itself. So only the read that caused the error gets it.
 */
export const readBatched = Effect.fnUntraced(function* (all: ReadonlyArray<Reads>) {
  const { backend } = (yield* Store).engine
  type Replies = ReadonlyArray<Result.Result<Reply, StoreError>>
  const send = (reads: ReadonlyArray<Reads>): Effect.Effect<Replies, StoreError> => {
    const request = { keys: reads.flatMap(({ keys }) => keys), ranges: reads.flatMap(({ ranges }) => ranges) }
    if (sizeOf(request) === 0) return Effect.succeed(reads.map(() => Result.succeed({ cells: [], ranges: [] })))
    return Effect.matchEffect(backend.read(request), {
      onSuccess: (reply) => {
        let [cell, range] = [0, 0]
        return Effect.succeed(
          reads.map(({ keys, ranges }) =>
            Result.succeed({
              cells: reply.cells.slice(cell, (cell += keys.length)),
              ranges: reply.ranges.slice(range, (range += ranges.length))
            })
          )
        )
      },
      onFailure: (error) => {
        if (isStoreFailure(error)) return Effect.fail(error)
        if (reads.length === 1) return Effect.succeed([Result.fail(error)])
        const half = reads.length >> 1
        return Effect.zipWith(send(reads.slice(0, half)), send(reads.slice(half)), (a, b) => [...a, ...b])
      }
    })
  }
  const calls: Array<Array<Reads>> = [[]]
  let size = 0
  for (const reads of all) {
    size += sizeOf(reads)
    if (size > maxCallReads) {
      calls.push([])
      size = sizeOf(reads)
    }
    calls.at(-1)!.push(reads)
  }
  return (yield* Effect.forEach(calls, send)).flat()
})

/** What is known of a calm collection. */
export interface Calm {
  /** If true, its size, or its value as a counter, is 0. */
  readonly isEmpty: boolean
  /** Only of a job queue. */
  readonly jobCounts?: Readonly<Record<State, number>>
}

export interface Probe extends Reads {
  /** Returns `undefined` unless the collection is calm. Throws if a cell is corrupted. */
  readonly judge: (reply: Reply, nowMillis: number) => Calm | undefined
}

/** Returns the result of each probe. */
export const runProbes = Effect.fnUntraced(function* (probes: ReadonlyArray<Probe>) {
  const replies = yield* readBatched(probes)
  const nowMillis = yield* storeNow((yield* Store).engine.backend)
  return replies.map((reply, i) =>
    Result.getOrUndefined(Result.flatMap(reply, (cells) => Result.try(() => probes[i]!.judge(cells, nowMillis))))
  )
})

const counterValueOrThrow = (cell: Cell | undefined): number => {
  const count = cell === undefined ? 0 : toCounter(cell.value)
  if (count === undefined) throw new TypeError("no counter")
  return count
}

/** Extends a probe by two conditions: the ranges in `work` are empty, and the collection's revision is readable. */
const requireNoWork = (name: string, work: ReadonlyArray<KeySpan>, { judge, keys, ranges }: Probe): Probe => ({
  keys: [revisionKey(name), ...keys],
  ranges: [...work.map(({ end, start }) => ({ start, end, limit: 1 })), ...ranges],
  judge: ({ cells: [revision, ...cells], ranges: found }, nowMillis) => {
    counterValueOrThrow(revision)
    const hasWork = found.slice(0, work.length).some(({ length }) => length > 0)
    return hasWork ? undefined : judge({ cells, ranges: found.slice(work.length) }, nowMillis)
  }
})

const alwaysCalm: Probe = { keys: [], ranges: [], judge: () => ({ isEmpty: false }) }

/** The probe of a collection that is never calm. */
export const never: Probe = { ...alwaysCalm, judge: () => undefined }

const probeOfList = (name: string): Probe =>
  requireNoWork(name, [], {
    keys: [encode([name, null, "start"]), encode([name, null, "end"])],
    ranges: [],
    judge: ({ cells: [start, end] }) => ({ isEmpty: counterValueOrThrow(start) === counterValueOrThrow(end) })
  })

const probeOfCounter = (name: string): Probe =>
  requireNoWork(name, [], {
    keys: [encode([name, true])],
    ranges: [],
    judge: ({ cells: [value] }) => ({ isEmpty: counterValueOrThrow(value) === 0 })
  })

/** The counter includes entries that have expired. So a map may be empty although `isEmpty` is false. */
const probeOfMap = (name: string): Probe =>
  requireNoWork(name, [], {
    keys: [encode([name, null, "size"]), generationsKey(encode([name, null]))],
    ranges: ["dup", "todo"].map((kind) => ({ ...keysWithin(encode([name, null, kind])), limit: 1 })),
    judge: ({ cells: [size, list], ranges }) => {
      const mayHaveDuplicates = ranges.some((cells) => cells.length > 0)
      const generations = list === undefined ? [] : generationsOf(list.value)
      return generations.some(({ isUnique, state }) => state === "building" || (isUnique && mayHaveDuplicates))
        ? undefined
        : { isEmpty: counterValueOrThrow(size) === 0 }
    }
  })

const probeOfQueue = (name: string): Probe =>
  requireNoWork(name, [{ start: encode([name, false]), end: keysWithin(encode([name, true])).end }], {
    keys: [encode([name, null, "taken"])],
    ranges: [keysWithin(encode([name, null, "capacity"]))],
    judge: ({ cells: [taken], ranges: [capacity] }) => {
      for (const cell of [taken, ...capacity!.map((entry) => entry.cell)]) counterValueOrThrow(cell)
      return { isEmpty: true }
    }
  })

/** The subscriptions are read only so that the store can report a corrupted one. */
const probeOfTopic = (name: string): Probe =>
  requireNoWork(name, [encode([name, true]), lettersOf(name, "dead"), lettersOf(name, "retried")].map(keysWithin), {
    keys: [],
    ranges: [keysWithin(subscriptionPrefixOf(encode([name, false])))],
    judge: () => ({ isEmpty: true })
  })

const noOpenJobs = { waiting: 0, delayed: 0, blocked: 0, active: 0, dead: 0 }

/** A calm job queue may still keep jobs that were completed or cancelled. */
export const probeOfJobs = (name: string): Probe => {
  const cells = new JobCells(name)
  const { active, blocked, dead, delayed, waiting } = cells.lists
  // The lists are sorted by their names, so neighbours share a range.
  const work = [
    { start: active, end: keysWithin(blocked).end },
    { start: dead, end: keysWithin(delayed).end },
    keysWithin(waiting),
    keysWithin(cells.groups.permits),
    new OutboxCells(name).first(),
    InboxCells.cellsOf(name)
  ]
  const counted = ["completed", "cancelled", "waiting", "delayed", "blocked", "dead"] as const
  return requireNoWork(name, work, {
    keys: [controlsKey(name), ...counted.map((state) => cells.counterKey(state)), cells.failingCounter],
    ranges: [],
    judge: ({ cells: [stored, ...counters] }, nowMillis) => {
      const controls = stored && storedControls(stored.value)
      const [completed = 0, cancelled = 0, ...open] = counters.map(counterValueOrThrow)
      // The cell may still have a `heldUntilMillis` that is in the past.
      const isPausedOrHeld =
        controls !== undefined && (controls.isPaused || (controls.heldUntilMillis ?? 0) > nowMillis)
      if (isPausedOrHeld || open.some((count) => count !== 0)) return undefined
      return { isEmpty: completed + cancelled === 0, jobCounts: { ...noOpenJobs, completed, cancelled } }
    }
  })
}

/** The probe for a kind whose keys only another package knows. `work` has the ranges of its items. */
export const probeOfWork = (name: string, work: ReadonlyArray<KeySpan>): Probe =>
  requireNoWork(name, work, { ...alwaysCalm, judge: () => ({ isEmpty: true }) })

/** The probes of Weft's own kinds. Kinds with the probe `alwaysCalm` have no cell that a check reads. */
export const probesByKind: ReadonlyMap<string, (name: string) => Probe> = new Map([
  ["DBytes", () => alwaysCalm],
  ["DCounter", probeOfCounter],
  ["DCounterByKey", () => alwaysCalm],
  ["DDoc", () => alwaysCalm],
  ["DJobs", probeOfJobs],
  ["DList", probeOfList],
  ["DMap", probeOfMap],
  ["DPriorityQueue", probeOfQueue],
  ["DQueue", probeOfQueue],
  ["DRef", () => alwaysCalm],
  ["DSet", probeOfMap],
  ["DTopic", probeOfTopic]
])
