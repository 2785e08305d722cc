/** Makes a `DQueue` or a `DPriorityQueue` from its options. Checks the options first. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import { wholeOption } from "../../../backend/input/numbers.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import { eviction } from "../../expiry/reminders.ts"
import { redeliveryOf } from "../../leases/redelivery.ts"
import { watchOf } from "../../sessions/SessionWatch.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import { codecOf, Collection, type Hooks } from "../base/Collection.ts"
import { withDescription } from "../base/Description.ts"
import { Placement } from "../base/Placement.ts"
import { maxEvictedItems, QueueCells } from "./QueueCells.ts"
import { QueueImpl } from "./QueueImpl.ts"
import type { MakeOptions } from "./QueueTypes.ts"

/**
 * An eviction searches a bounded queue page by page. After a page without an expired item, it pauses for this long, in
 * milliseconds.
 */
const searchIntervalMillis = 20

/** Removes expired items. Returns the next expiry time that it has seen. */
const evictExpired = (base: Collection<any>, cells: QueueCells) =>
  Effect.gen(function* () {
    const { engine } = yield* base.store
    let next = Number.POSITIVE_INFINITY
    let unseen: ReadonlyArray<Range> | undefined
    // The search is a transaction of its own that only reads. The transaction that deletes then reads only the expired
    // items. So it conflicts with takers of these items, but not with takers of all others that the search has scanned.
    const find = inSmallSteps(maxEvictedItems, (limit) =>
      base.operation("evict", (tx) => cells.findExpired(tx, limit, unseen))
    )
    for (;;) {
      const found = yield* find
      if (found.keys.length > 0) yield* base.operation("evict", (tx) => cells.evict(tx, found.keys))
      next = Math.min(next, found.next)
      unseen = found.unseen
      if (unseen.length === 0 || engine.isClosing) return next === Number.POSITIVE_INFINITY ? undefined : next
      yield* found.keys.length === 0 ? Effect.sleep(searchIntervalMillis) : Effect.yieldNow
    }
  })

/**
 * If a process dies while it handles items, another process must notice that and requeue them. Every process with a
 * session watches for dead sessions. But a process that only calls `take` has no session, and could wait forever for
 * such items. So if any item is in flight, this makes the process watch, too.
 */
const observeHandlers = (base: Collection<any>, cells: QueueCells) =>
  Effect.gen(function* () {
    const { engine } = yield* base.store
    const isAny = yield* base.operation("observe", (tx) => cells.isAnyInFlight(tx))
    if (isAny) watchOf(engine, base.store).whileAnyExists(yield* Clock.Clock)
    return undefined
  })

/**
 * Refuses an option that is none of the allowed words. A caller without types can misspell a word, and the queue would
 * silently behave as for a different word.
 */
const checkWord = (what: string, given: string, words: ReadonlyArray<string>): void => {
  if (!words.includes(given)) throw new RangeError(`${what} must be "${words.join('" or "')}", not "${given}"`)
}

/** Makes a queue. `first` says which priority a priority queue takes first, and is `undefined` for a plain queue. */
export const makeQueue = <S extends Schema.Constraint>(
  name: string,
  kind: "DQueue" | "DPriorityQueue",
  options: MakeOptions<S, any>,
  first?: "lowest" | "highest"
): QueueImpl<S["Type"]> => {
  const capacity = options.capacity === Infinity ? undefined : options.capacity
  const { strategy = "suspend" } = options
  const label = `queue ${JSON.stringify(name)}`
  if (capacity !== undefined) wholeOption(`The capacity of ${label}`, capacity, 1)
  const redelivery = redeliveryOf(label, options)
  checkWord(`The strategy of ${label}`, strategy, ["suspend", "dropping", ...(kind === "DQueue" ? ["sliding"] : [])])
  if (first !== undefined) checkWord(`The option first of ${label}`, first, ["lowest", "highest"])
  const home = new Placement(name, options.partitionBy)
  const hooks: Hooks = {
    evict: eviction(() => evictExpired(base, cells)),
    removeExpired: (tx, items) => items.forEach((item) => cells.remove(tx, item)),
    removal: () => ({
      prefixes: [cells.items, cells.delayed, cells.dead],
      remove: (tx, items) => {
        for (const item of items) {
          if (item.key.startsWith(cells.dead)) cells.removeTaken(tx, item.key)
          else cells.remove(tx, item)
        }
      }
    })
  }
  const base = new Collection<S["Type"]>(
    {
      ...options,
      name,
      home,
      // The order of priorities is encoded in the keys, so it can't change later. The store records the kind. So with
      // the order in the kind, a process that has another order fails with `SchemaMismatch`.
      kind: first === "highest" ? `${kind} (highest first)` : kind,
      value: codecOf(options.value)
    },
    hooks
  )
  const cells = new QueueCells(base, capacity, redelivery, first)
  cells.observing = { key: cells.inFlight, store: base.store, step: observeHandlers(base, cells) }
  const { store, value } = options
  return withDescription(new QueueImpl(base, cells, strategy), {
    kind,
    base,
    store,
    value,
    queueCells: cells,
    placement: home
  })
}
