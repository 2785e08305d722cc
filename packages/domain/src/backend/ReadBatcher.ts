/**
 * Combines the reads of many fibers into few calls to a remote store, and keeps a `ReadCache` up to date with the
 * responses. If reads have lately come one at a time, a read is sent immediately (`Calls.ts`).
 *
 * A read never joins a call that was sent already. So it sees every commit that was acknowledged before it.
 */
import type * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import type { Range, ReadReply, ReadRequest } from "../core/commits/Commit.ts"
import { rangeName } from "../core/commits/Reads.ts"
import type { Version } from "../core/commits/Version.ts"
import type { Key } from "../core/keys/Key.ts"
import { isKeepAliveRead } from "../core/sessions/keepAliveCalls.ts"
import { BatchThrottle } from "./BatchThrottle.ts"
import type { CacheRequest, CacheUpdate } from "./cacheUpdates.ts"
import { Calls } from "./Calls.ts"
import { deservesCall } from "./callsInFlight.ts"
import type { ReadCache } from "./ReadCache.ts"
import { closedError, invalidInput, isStoreFailure } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"

export interface Options {
  readonly cache: ReadCache
  /** Reads at the current version of the store, in one call. The response should have the keys that the cache has `asked` for. */
  readonly send: (request: ReadRequest, asked: CacheRequest) => Effect.Effect<ReadReply & CacheUpdate, StoreError>
  /** Calls that may be in flight concurrently. Under load, reads share fewer calls (`callsInFlight.ts`). */
  readonly maxCalls: number
  /** As in `Capabilities`. If left out, reads wait for a call as long as it takes. */
  readonly maxQueueMillis?: number | undefined
}

/** A call takes no further read once it has this many reads, keys and ranges together. */
const maxCallSize = 1024

/**
 * The longest time that reads wait for more reads to share their call, in milliseconds. They wait while other calls are
 * in flight, and one of these may be large, or on a silent connection.
 */
const maxLingerMillis = 50

interface QueuedRead {
  readonly request: ReadRequest
  /** Monotonic time at which it was queued, in milliseconds. Only with `maxQueueMillis`. */
  readonly sinceMillis: number
  /** `undefined` once the read has its result, or was interrupted. */
  resume: ((result: Exit.Exit<ReadReply, StoreError>) => void) | undefined
}

/**
 * Returns the `read` of a `Backend`. A read with `at` needs no call if the cache has its cells at that version. A read that
 * the store refuses fails alone, but all reads of a call fail if the store is `Unavailable` or `Overloaded`. Reads fail once the scope has
 * closed.
 */
export const make = Effect.fnUntraced(function* (
  options: Options
): Effect.fn.Return<(request: ReadRequest) => Effect.Effect<ReadReply, StoreError>, never, Scope.Scope> {
  const batcher = new Batcher(options, yield* Effect.context<never>())
  yield* Effect.addFinalizer(() => batcher.close())
  return (request) => batcher.read(request)
})

class Batcher {
  private readonly options: Options
  private readonly calls: Calls
  private readonly throttle: BatchThrottle | undefined
  private readonly queue = new Set<QueuedRead>()
  private callsInFlight = 0
  private readsInFlight = 0
  /** Runs while reads wait to share a call. */
  private timer: Fiber.Fiber<void> | undefined = undefined
  private isScheduled = false
  private isClosed = false
  private sinceMillis = 0

  constructor(options: Options, context: Context.Context<never>) {
    const { maxQueueMillis } = options
    this.options = options
    this.calls = new Calls(context)
    this.throttle =
      maxQueueMillis === undefined ? undefined : new BatchThrottle(maxQueueMillis, Context.get(context, Clock.Clock))
  }

  read(request: ReadRequest): Effect.Effect<ReadReply, StoreError> {
    if (request.turn !== undefined) return this.readInTurn(request)
    return Effect.callback((resume) => {
      const { queue, throttle } = this
      const result = this.isClosed ? Exit.fail(closedError()) : resultWithoutCall(this.options.cache, request)
      if (result !== undefined) return resume(result)
      // The reads of one iteration of the event loop share one reading of the clock.
      if (!this.isScheduled && throttle !== undefined) this.sinceMillis = throttle.now()
      throttle?.backlog.arrive(1)
      const read: QueuedRead = { request, sinceMillis: this.sinceMillis, resume }
      // If reads have lately come one at a time, and no other is open, there is no point in waiting to share a call.
      if (this.calls.concurrency === 1 && this.readsInFlight + queue.size === 0) return this.send([read])
      queue.add(read)
      this.schedule()
      return Effect.sync(() => {
        queue.delete(read)
        read.resume = undefined
      })
    })
  }

  /**
   * Sends a read that waits for a turn. That may take long, so it gets a call of its own, which does not count towards
   * `maxCalls`.
   */
  private readInTurn(request: ReadRequest): Effect.Effect<ReadReply, StoreError> {
    return Effect.suspend(() => {
      if (this.isClosed) return Effect.fail(closedError())
      const { cache, send } = this.options
      const asked = cache.ask(request)
      return Effect.map(send(request, asked), (response) => {
        cache.addRead(request, response, asked)
        const { cells, hasTurn, ranges, version } = response
        return { version, cells, ranges, hasTurn }
      })
    })
  }

  close(): Effect.Effect<void> {
    this.isClosed = true
    for (const read of this.queue) finish(read, Exit.fail(closedError()))
    return this.calls.interruptAll
  }

  private schedule(isOverdue = false): void {
    const { calls, callsInFlight, queue } = this
    const { maxCalls } = this.options
    if (this.isScheduled || this.isClosed || queue.size === 0 || callsInFlight >= maxCalls) return
    const isDue = deservesCall(queue.size, this.readsInFlight, maxCalls)
    if (!isOverdue && !isDue) return void (this.timer ??= calls.start(this.scheduleLater))
    this.timer?.interruptUnsafe()
    this.timer = undefined
    this.isScheduled = true
    calls.start(this.sendSoon)
  }

  private readonly scheduleLater = Effect.map(Effect.sleep(maxLingerMillis), () => {
    this.timer = undefined
    this.schedule(true)
  })

  /** The other fibers run first, so that their reads join the call. */
  private readonly sendSoon = Effect.map(Effect.yieldNow, () => {
    const { queue, throttle } = this
    if (throttle !== undefined) rejectOverdueReads(queue, throttle, throttle.now())
    this.isScheduled = false
    if (queue.size > 0) this.send(dequeueForCall(queue, throttle?.maxBatchLength))
    this.schedule()
  })

  /** Sends reads as one, and gives each its result. */
  private send(reads: ReadonlyArray<QueuedRead>): void {
    const { cache, send } = this.options
    const sentMillis = this.throttle?.now() ?? 0
    const { indexes, joined } = reads.length === 1 ? singleRequest(reads[0]!.request) : mergeRequests(reads)
    this.callsInFlight++
    this.readsInFlight += reads.length
    let asked: CacheRequest
    const call = orDefect(() => send(joined, (asked = cache.ask(joined))))
    this.calls.start(call).addObserver((response) => {
      // A fiber that gets its reply runs immediately, and may change the cache. So all replies are made before the
      // first is delivered.
      const exit = orDefect((): Exit.Exit<ReadonlyArray<ReadReply>, StoreError> => {
        if (Exit.isFailure(response)) return Exit.failCause(response.cause)
        cache.addRead(joined, response.value, asked)
        return Exit.succeed(splitReply(reads, indexes, response.value, cache))
      })
      this.calls.observe(this.readsInFlight + this.queue.size)
      this.callsInFlight--
      this.readsInFlight -= reads.length
      if (Exit.isFailure(exit)) this.fail(reads, exit.cause, sentMillis)
      else {
        this.throttle?.recordResponse(reads.length, sentMillis, this.oldestSince)
        exit.value.forEach((reply, i) => finish(reads[i]!, Exit.succeed(reply)))
      }
      this.schedule()
    })
  }

  /** If the store has refused a call, one of its reads may be the reason. So each half is then sent by itself. */
  private fail(reads: ReadonlyArray<QueuedRead>, cause: Cause.Cause<StoreError>, sentMillis: number): void {
    const isUnavailable = cause.reasons.some((reason) => reason._tag === "Fail" && isStoreFailure(reason.error))
    if (reads.length > 1 && !isUnavailable && !this.isClosed) {
      const half = reads.length >> 1
      this.send(reads.slice(0, half))
      this.send(reads.slice(half))
      return
    }
    if (isUnavailable) this.throttle?.refused(this.oldestSince)
    else this.throttle?.recordResponse(reads.length, sentMillis, this.oldestSince)
    for (const read of reads) finish(read, this.isClosed ? Exit.fail(closedError()) : Exit.failCause(cause))
  }

  private get oldestSince(): number | undefined {
    return this.queue.values().next().value?.sinceMillis
  }
}

/**
 * Turns an exception into a defect. `Effect.suspend` would do the same, but costs each single read 1,000 more machine
 * instructions.
 */
const orDefect = <A>(make: () => A): A | Exit.Exit<never> => {
  try {
    return make()
  } catch (defect) {
    return Exit.die(defect)
  }
}

const resultWithoutCall = (cache: ReadCache, request: ReadRequest): Exit.Exit<ReadReply, StoreError> | undefined => {
  const invalid = request.ranges.find(hasInvalidLimit)
  if (invalid !== undefined) return Exit.fail(invalidLimit(invalid))
  const cached = cache.read(request)
  return cached === undefined ? undefined : Exit.succeed(cached)
}

const finish = (read: QueuedRead, result: Exit.Exit<ReadReply, StoreError>): void => {
  const { resume } = read
  read.resume = undefined
  resume?.(result)
}

/**
 * Fails the reads that have waited too long for a call. Reads that keep a session alive or release a lock are never
 * refused (`core/sessions/keepAliveCalls.ts`).
 */
const rejectOverdueReads = (queue: Set<QueuedRead>, { backlog }: BatchThrottle, now: number): void => {
  const latest = now - backlog.maxWaitMillis
  const late: Array<QueuedRead> = []
  for (const read of queue) {
    if (read.sinceMillis >= latest) break
    if (!isKeepAliveRead(read.request) && queue.delete(read)) late.push(read)
  }
  if (late.length === 0) return
  const refusal = Exit.fail(backlog.tooLate("The read"))
  for (const read of late) finish(read, refusal)
}

/** Removes the reads of the next call from the queue. */
const dequeueForCall = (queue: Set<QueuedRead>, maxReads = Infinity): ReadonlyArray<QueuedRead> => {
  const reads: Array<QueuedRead> = []
  let size = 0
  for (const read of queue) {
    size += 1 + read.request.keys.length + read.request.ranges.length
    if ((size > maxCallSize && reads.length > 0) || reads.length >= maxReads) break
    reads.push(read)
    queue.delete(read)
  }
  return reads
}

/** For each key and each range of some reads, in their order, its index in the request of their call. */
interface Indexes {
  readonly keys: ReadonlyArray<number>
  readonly ranges: ReadonlyArray<number>
}

/** The request of a call. A single read needs no `indexes`. */
interface Joined {
  readonly joined: ReadRequest
  readonly indexes?: Indexes
}

const singleRequest = ({ keys, ranges }: ReadRequest): Joined => ({ joined: { keys, ranges } })

/**
 * Returns one request for all reads. Reads often ask for the same key or range, such as a hot key or the list of a
 * map's indexes. The request lists it once, so the store looks it up and sends it once.
 */
const mergeRequests = (reads: ReadonlyArray<QueuedRead>): Joined => {
  const [keys, ranges] = [new Distinct<Key>(), new Distinct<Range>()]
  for (const { request } of reads) {
    for (const key of request.keys) keys.add(key, key)
    for (const range of request.ranges) ranges.add(rangeName(range), range)
  }
  return { joined: { keys: keys.items, ranges: ranges.items }, indexes: { keys: keys.indexes, ranges: ranges.indexes } }
}

/** Collects the first item of each name, and the index of that item for each call of `add`. */
class Distinct<A> {
  readonly items: Array<A> = []
  readonly indexes: Array<number> = []
  private readonly byName = new Map<string, number>()

  add(name: string, item: A): void {
    let index = this.byName.get(name)
    if (index === undefined) this.byName.set(name, (index = this.items.push(item) - 1))
    this.indexes.push(index)
  }
}

/** Returns the reply to each read, from the reply to all of them. */
const splitReply = (
  reads: ReadonlyArray<QueuedRead>,
  indexes: Indexes | undefined,
  all: ReadReply,
  cache: ReadCache
): ReadonlyArray<ReadReply> => {
  const { version } = all
  let changedSince: Map<Version, ReadReply["changed"]> | undefined
  let cellCount = 0
  let rangeCount = 0
  return reads.map(({ request: { at, keys, ranges: asked } }) => {
    const cells = indexes === undefined ? all.cells : keys.map(() => all.cells[indexes.keys[cellCount++]!])
    const ranges = indexes === undefined ? all.ranges : asked.map(() => all.ranges[indexes.ranges[rangeCount++]!]!)
    if (at === undefined || at === version) return { version, cells, ranges }
    changedSince ??= new Map()
    if (!changedSince.has(at)) {
      const changed = cache.changedKeys(at, version)
      changedSince.set(at, changed === "unknown" ? changed : [...changed])
    }
    return { version, cells, ranges, changed: changedSince.get(at) }
  })
}

const hasInvalidLimit = ({ limit = 0 }: Range): boolean => !(limit >= 0 && Math.floor(limit) === limit)

const invalidLimit = ({ limit }: Range): StoreError =>
  invalidInput(`A range has the limit ${limit}. Nothing was read. Use a whole number of at least 0`)
