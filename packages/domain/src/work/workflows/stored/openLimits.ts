/**
 * Limits the open executions of a key (`open` of `withScheduling`). An execution takes a place in the line of its key
 * (`Places.ts`) in the transaction that starts it, and leaves in the one that ends it.
 *
 * One that must wait has a delayed job, and its payload is *withheld*: `start` has it in another field until the first
 * run after its admission. So whatever wakes the job, its run sees in the journal that it must check its place first.
 *
 * A store may have *stale* places, whose executions 8045a955e has ended. It knew nothing of places.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { StoreError } from "../../../backend/StoreError.ts"
import { storeNow } from "../../../backend/time/storeTime.ts"
import type * as DMap from "../../../data/collections/map/DMap.ts"
import { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import type * as DJobs from "../../jobs/DJobs.ts"
import { type Entry, isWithheld, type Key, type Outcome, type Ref, waitForKey, withPayload } from "./entries.ts"
import type { Line, Placed, PlaceKey, Places } from "./Places.ts"
import { InvalidScheduling, jobOptionsOf } from "./scheduling.ts"

/** The execution whose code starts another one. `isAwaited` is `false` if that may outlive it. */
export interface Starter {
  readonly ref: Ref
  readonly isAwaited: boolean
}

type Call<A = unknown> = Effect.Effect<A, StoreError, Store>

/** What this file needs of `Executions.ts`, which imports it. */
interface Executions {
  readonly places: Places
  readonly journal: DMap.DMap<Key, Entry>
  readonly results: DMap.DMap<Ref, Entry>
  queue(
    workflow: string
  ): Pick<DJobs.DJobs<{ readonly waitsFor?: ReadonlyArray<string> }, unknown, Store>, "add" | "change">
  find(ref: Ref): Call
  entry(ref: Ref, kind: "start"): Call<Entry | undefined>
  parents(ref: Ref): Call
  lineage(ref: Ref): Call<ReadonlyArray<Ref>>
  isInterrupted(ref: Ref): Call<boolean>
  setStart(ref: Ref, start: Entry): Call
  resume(ref: Ref, interrupt: "safe"): Call<boolean>
  wake(ref: Ref): Call
  endAsInterrupted(ref: Ref, start: Entry, details?: Pick<Outcome, "fullKey">): Call<void>
}

/** How many places one transaction interrupts or repairs. */
const pageSize = 100

const keyOf = ([workflow]: Ref, start: Entry | undefined): PlaceKey | undefined =>
  start?.position === undefined
    ? undefined
    : start.scheduling?.open && [workflow, start.scheduling.open.key, start.position]

/** Returns the place of an execution. Another one may have its position, because an empty line begins again at 0. */
const placeOf = Effect.fnUntraced(function* ({ places }: Executions, ref: Ref, start: Entry | undefined) {
  const key = keyOf(ref, start)
  const place = key && Option.getOrUndefined(yield* places.map.get(key))
  return place?.id === ref[1] ? ([key!, place] satisfies Placed) : undefined
})

// Unlike `retry`, `change` also reaches a job that follows the run of an earlier execution with the same id.
const admit = (executions: Executions, line: Line): Call<ReadonlyArray<string>> =>
  Effect.tap(executions.places.admit(line), (ids) =>
    Effect.forEach(ids, (id) => executions.queue(line[0]).change(id, { delay: 0 }), { concurrency: "unbounded" })
  )

const free = (executions: Executions, key: PlaceKey): Call<ReadonlyArray<string>> =>
  Effect.andThen(executions.places.map.removeMany([key]), admit(executions, [key[0], key[1]]))

/** Frees the place of an execution that has ended, and admits the next ones. */
export const leave = Effect.fnUntraced(function* (executions: Executions, ref: Ref, start: Entry | undefined) {
  const own = yield* placeOf(executions, ref, start)
  if (own === undefined || (yield* free(executions, own[0])).length > 0 || own[1].isWaiting) return
  // A waiting execution with a lower limit now waits for fewer, who may all wait for it. A suspension finds that out.
  const line: Line = [ref[0], own[0][1]]
  const [first] = yield* executions.places.front(line)
  if (first && (yield* executions.places.last(line))[0]![1].isWaiting) yield* executions.wake([ref[0], first[1].id])
}, Tx.transact)

/** Frees those of the places whose executions have ended or are gone. Returns whether there were any. */
const freeStale = Effect.fnUntraced(function* (executions: Executions, placed: ReadonlyArray<Placed>) {
  const refs = placed.map(([[workflow], { id }]): Ref => [workflow, id])
  const [results, starts] = yield* Effect.all(
    [executions.results.getMany(refs), executions.journal.getMany(refs.map((ref) => [...ref, "start", ""] as const))],
    { concurrency: "unbounded" }
  )
  const stale = placed.filter(([[, key, position]], i) => {
    const own = keyOf(refs[i]!, Option.getOrUndefined(starts[i]!))
    return Option.isSome(results[i]!) || own?.[1] !== key || own[2] !== position
  })
  for (const [key] of stale.slice(0, pageSize)) yield* free(executions, key)
  return stale.length > 0
})

/**
 * Whether the starter or one of its ancestors has a place in this line. Fails if a child with the limit `max` could
 * never run beside that place. `deadlocks.ts` finds the other cycles.
 */
const isSuccessor = Effect.fnUntraced(function* (executions: Executions, line: Line, max: number, starter: Starter) {
  const [workflow, key] = line
  for (const ref of yield* executions.lineage(starter.ref)) {
    const own = ref[0] === workflow ? yield* placeOf(executions, ref, yield* executions.entry(ref, "start")) : undefined
    if (own?.[0][1] !== key) continue
    if (!starter.isAwaited || Math.min(max, own[1].max) > 1) return true
    const message = `A child of ${JSON.stringify(workflow)} was not started, because its key ${JSON.stringify(key)} is full, and it would wait for execution ${ref[1]}, which waits for it. In withScheduling, give the child another open key, or none. Or start it with { discard: true }, and let it outlive its parent`
    return yield* new InvalidScheduling({ message, cause: undefined })
  }
  return false
})

const addJob = (executions: Executions, [workflow, id]: Ref, start: Entry) => {
  const options = { id, onDuplicate: "replace", ...jobOptionsOf(start, "start") } as const
  const queue = executions.queue(workflow)
  return isWithheld(start)
    ? queue.add({ waitsFor: [waitForKey] }, { ...options, delay: Infinity })
    : queue.add({}, options)
}

/** Interrupts the executions that the last one of a line displaces: all but the newest, as many as the limit admits. */
const displace = Effect.fnUntraced(function* (executions: Executions, line: Line, max: number) {
  const last = yield* executions.places.last(line, max + 1)
  const newest = last[Math.min(...last.map(([, it]) => it.max))]
  // The line has room, and only waits for a further commit to admit it (`maxAdmitted`).
  if (newest === undefined) return
  // Usually these are interrupted already. They are not if an earlier start had another `onFull`, or a higher limit.
  const older = yield* executions.places.map.entries({ from: [...line, 0], until: newest[0], limit: pageSize })
  // A second interrupt would repeat a failed compensation, which is the decision of an operator.
  for (const [, { id }] of [newest, ...older.toReversed()])
    if (!(yield* executions.isInterrupted([line[0], id]))) yield* executions.resume([line[0], id], "safe")
})

/**
 * Stores the entry `start` and the job of an execution that has a key, and does what `onFull` says. This is a nested
 * transaction, because concurrent starts in one transaction must see each other.
 */
export const enter = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  { position: _, ...given }: Entry,
  { starter, ...how }: { readonly starter?: Starter | undefined; readonly onFull?: "wait" }
): Effect.fn.Return<void, StoreError | InvalidScheduling, Store> {
  const { key, max, onFull: chosen } = { ...given.scheduling!.open!, ...how }
  const line: Line = [ref[0], key]
  let found = yield* executions.places.look(line, max)
  while (found.isFull && (yield* freeStale(executions, found.admitted)))
    found = yield* executions.places.look(line, max)
  const { isFull, position } = found
  const onFull = !isFull ? undefined : starter && (yield* isSuccessor(executions, line, max, starter)) ? "wait" : chosen
  if (onFull === "skip") {
    yield* executions.setStart(ref, given)
    return yield* executions.endAsInterrupted(ref, given, { fullKey: key })
  }
  const start = { ...given, position, ...(isFull && { value: null, withheld: given.value }) }
  yield* executions.setStart(ref, start)
  yield* executions.places.map.set([...line, position], { id: ref[1], max, isWaiting: isFull })
  yield* addJob(executions, ref, start)
  if (onFull === "interrupt") yield* displace(executions, line, max)
}, Tx.transact)

/**
 * Begins a run whose payload is withheld. If the execution is admitted, restores the payload, and returns
 * `true`. Otherwise completes the job, and lets the execution wait again.
 */
export const beginIfAdmitted = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  job: DJobs.Run<unknown, Store, number>
) {
  yield* job.check
  const start = (yield* executions.entry(ref, "start"))!
  const [own, restored] = [yield* placeOf(executions, ref, start), withPayload(start)]
  // 8045a955e stored such an interrupt in the inbox, instead of ending the execution.
  const isInterrupted = yield* executions.isInterrupted(ref)
  if (own?.[1].isWaiting === false && !isInterrupted) {
    const admitted = yield* Effect.flatMap(Store, ({ engine }) => storeNow(engine.backend))
    yield* Effect.all([executions.setStart(ref, { ...restored, admitted }), admit(executions, [ref[0], own[0][1]])])
    return true
  }
  yield* job.complete()
  if (isInterrupted) yield* executions.endAsInterrupted(ref, start)
  // Without a place, an import has left out the lines, or somebody has cleared them.
  else yield* own ? addJob(executions, ref, start) : enter(executions, ref, restored, { onFull: "wait" })
  return false
}, Tx.transact)

/** Interrupts the executions of a key, and returns how many. The last ones come first, so that no end admits one. */
export const interruptLine = Effect.fnUntraced(function* (
  executions: Executions,
  line: Line,
  spares: (ref: Ref) => Call<boolean>
) {
  const interruptPage = Effect.fnUntraced(function* (until: number) {
    const range = { from: [...line, 0], until: [...line, until], reverse: true, limit: pageSize } as const
    const refs = (yield* executions.places.map.entries(range)).map(([key, { id }]) => ({
      key,
      ref: [line[0], id] as const
    }))
    const prefetch = ({ ref }: (typeof refs)[number]) =>
      Effect.all([executions.find(ref), executions.entry(ref, "start"), executions.parents(ref)], { concurrency: 3 })
    yield* Effect.forEach(refs, prefetch, { concurrency: "unbounded" })
    const found = yield* Effect.filter(refs, ({ ref }) =>
      Effect.flatMap(spares(ref), (isSpared) => (isSpared ? Effect.succeed(false) : executions.resume(ref, "safe")))
    )
    return { ids: found.map(({ ref }) => ref[1]), next: refs[pageSize - 1]?.key[2] }
  }, Tx.transact)
  const ids: Array<string> = []
  for (let until: number | undefined = Number.MAX_SAFE_INTEGER; until !== undefined;) {
    const page: Effect.Success<ReturnType<typeof interruptPage>> = yield* interruptPage(until)
    ids.push(...page.ids)
    until = page.next
  }
  return ids.toReversed()
})

/**
 * Frees the stale places of a workflow, once for each store. The journal records that under the empty id, which no
 * execution has.
 */
export const repairOnce = Effect.fnUntraced(function* (executions: Executions, workflow: string) {
  const [{ journal, places }, done] = [executions, [workflow, "", "sent", "places repaired"] as const]
  if (Option.isNone(yield* places.map.first({ prefix: [workflow] })) || (yield* journal.has(done))) return
  const repairPage = Effect.fnUntraced(function* (cursor: string | undefined) {
    const { entries, next } = yield* places.map.page({ prefix: [workflow], cursor, limit: pageSize })
    yield* freeStale(executions, entries)
    if (next === undefined) yield* journal.set(done, { at: 0, value: null })
    return next
  }, Tx.transact)
  for (let cursor = yield* repairPage(undefined); cursor !== undefined;) cursor = yield* repairPage(cursor)
})
