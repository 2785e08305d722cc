/** Finds the queues and tuple spaces that fail or are overdue. `questions.ts` has the rules. */
import * as Effect from "effect/Effect"
import type { Stats } from "@weft/domain/core/reports/Stats"
import { InspectItems, type Scanned, shellWord } from "@weft/domain/internal"
import { onlyNewerKnows } from "@weft/domain/internal/errors"
import * as SpaceStatus from "@weft/tuplespace/internal/SpaceStatus"
import { minutes, plural } from "../words.ts"
import { failuresOf } from "./causes.ts"
import type { CheckContext } from "./CheckContext.ts"
import { type Track, usualItemWait, usualRun } from "./Past.ts"
import {
  problemsAbout,
  type Finding,
  causeOf,
  checkFailing,
  checkHanging,
  isLate,
  isLong,
  keepFailing,
  lastFault,
  overdue,
  checkRecurring,
  tolerances,
  withAdvice,
  withLatency,
  withoutCulprit
} from "./questions.ts"

/**
 * This many recent reads of unreadable values are a problem. Fewer are normal during a deploy, when old processes read
 * a few values that new ones have written.
 */
const minUnreadableReads = 4

/**
 * This many old tuples of one kind count as a backlog. Fewer may be tuples that serve as locks or permits, and are
 * meant to stay in their space.
 */
const minBacklogTuples = 10

/** Reports a collection whose values workers have repeatedly failed to decode. `noun` names a value in the message. */
export const unreadable = (
  { nowMillis, past }: CheckContext,
  collection: string,
  noun: string,
  isAnyWaiting = true
): Finding | undefined => {
  const track = past.of("unreadable", collection)
  if (track?.total.course?.fault?.cause.includes(onlyNewerKnows) === true) {
    const advice = `Start a newer worker. After a rollback, \`weft ignore-new-fields ${shellWord(collection)} --yes\` runs them without that field`
    const finding = checkRecurring(track, 1, () => ({
      ...lastFault(track, nowMillis),
      message: `some ${noun}s wait for a newer worker`
    }))
    return finding && isAnyWaiting ? withAdvice(finding, advice) : undefined
  }
  return checkRecurring(track, minUnreadableReads, () => ({
    ...lastFault(track!, nowMillis),
    message: `workers can't read some ${noun}s`
  }))
}

/**
 * Estimates the age of an item in milliseconds. An item has the version of its commit, but no time. The statistics that
 * processes report about their offers have both. So the item is at least as old as the earliest such report whose
 * version is not below the item's version. With `kind` "take", it estimates the age of a lease in the same way.
 */
const ageOf = Effect.fnUntraced(function* (
  { day, nowMillis, past }: CheckContext,
  collection: string,
  item: InspectItems.Found,
  kind: "offer" | "take" = "offer"
) {
  if (item.dueMillis !== undefined) return nowMillis - item.dueMillis
  const ageBy = (all: ReadonlyArray<Stats>) =>
    all.reduce(
      (age, { course }) =>
        course && course.version >= item.version ? Math.max(age, nowMillis - course.lastMillis) : age,
      0
    )
  const tracks = past.breakdown(kind, collection)
  const recent = tracks.flatMap((track) => track.recent)
  const millis = ageBy([...recent, ...tracks.flatMap((track) => track.days)])
  // If a recent report is from before the item, the estimate is good. Otherwise the item may be older than the recent
  // reports, so read the reports of the last day, which have a finer resolution than the daily sums.
  if (tracks.length === 0 || recent.some(({ course }) => course && course.version < item.version)) return millis
  const steps = (yield* day)?.steps.flat() ?? []
  return Math.max(millis, ageBy(steps.filter((step) => step.kind === kind && step.name === collection)))
})

/**
 * Finds a lease that has lasted too long. The reports of handlers don't show this if the handler runs in a client of a
 * server, or if its process has died.
 */
const heldTooLong = Effect.fnUntraced(function* (
  context: CheckContext,
  collection: string,
  leases: ReadonlyArray<InspectItems.Lease>,
  noun: string
) {
  const [oldest] = leases.toSorted((a, b) => a.version - b.version)
  if (oldest === undefined) return undefined
  const millis = yield* ageOf(context, collection, oldest, "take")
  if (!isLong(millis, usualRun(context.past.of("handler", collection)))) return undefined
  const holder = (yield* context.holders([oldest.key]))?.get(oldest.key)
  return overdue(`a handler has held its ${noun} for ${minutes(millis)}`, {
    list: "leased",
    detail: `${holder === undefined ? "" : `In ${holder}. `}It is stuck, or its process has died`
  })
})

/** Whether a collection has had no capacity for the latest attempt of its producers, and is still too full for it. */
const isStillFull = Effect.fnUntraced(function* ({ past }: CheckContext, collection: string) {
  const { course, detail } = past.of("full", collection)?.total ?? {}
  if (course === undefined) return false
  const offers = past.breakdown("offer", collection)
  if (offers.some(({ total }) => (total.course?.lastMillis ?? 0) > course.lastMillis)) return false
  return (yield* InspectItems.count(collection)) > Number(detail)
})

const hasFailed = ({ failure }: InspectItems.Found): boolean => failure !== undefined

/**
 * Finds items that fail each time. The reports of handlers don't show them while other items succeed. An item also
 * counts while its retry is next or runs, or the problem would come and go.
 */
const checkRedeliveries = ({ delayed, inFlight, waiting }: InspectItems.Items, noun: string): Finding | undefined => {
  const all: ReadonlyArray<InspectItems.Found> = [...new Set([...delayed, ...waiting]), ...inFlight]
  const failing = all.filter(hasFailed).toSorted((a, b) => b.deliveries! - a.deliveries!)
  const subject = () => `${delayed.length === InspectItems.maxItems ? "at least " : ""}${plural(failing.length, noun)}`
  const finding = keepFailing(failing.length, failing[0]?.deliveries ?? 0, subject)
  return (
    finding && {
      ...finding,
      ...failuresOf(failing, ({ failure }) => failure).describe(finding.message, failing.length)
    }
  )
}

export const deadLetters = (
  { found, hasMore }: Scanned<InspectItems.Found>,
  track: Track | undefined,
  nowMillis: number,
  more = ""
): Finding => {
  const { describe } = failuresOf(found.toReversed(), ({ failure }) => failure)
  const why = describe(`${hasMore ? "at least " : ""}${plural(found.length, "dead letter")}`, found.length)
  const reported = why.cause === undefined && track && lastFault(track, nowMillis)
  return { kind: "failing", level: "error", list: "dead", ...why, ...reported, message: why.message + more }
}

/** Finds failing handlers, and the list with what they fail on. */
const checkFailures = (
  { nowMillis, past }: CheckContext,
  collection: string,
  items: InspectItems.Items,
  noun: "item" | "tuple"
) => {
  const { delayed, inFlight, waiting } = items
  const finding =
    checkFailing(past.of("handler", collection), tolerances.item, nowMillis) ?? checkRedeliveries(items, noun)
  if (finding === undefined || waiting.length + inFlight.length === 0) return undefined
  // The dashboard lists the due items of a queue as waiting, but the due tuples of a space as delayed.
  const { due = [], inBackoff = [] } = Object.groupBy(delayed.filter(hasFailed), ({ dueMillis }) =>
    noun === "item" && dueMillis! <= nowMillis ? "due" : "inBackoff"
  )
  if (inBackoff.length > 0) {
    const command = `weft ${noun === "tuple" ? "tuple" : "queue"} retry-delayed ${shellWord(collection)}`
    const others = due.length > 0 ? `The waiting items include ${due.length} that failed. ` : ""
    return { ...withAdvice(finding, `${others}\`${command}\` ends the backoffs`), list: "delayed" }
  }
  if (due.length > 0 || waiting.some(hasFailed)) return { ...finding, list: noun === "item" ? "waiting" : "available" }
  return inFlight.some(hasFailed) ? { ...finding, list: "leased" } : withoutCulprit(finding, noun)
}

/**
 * Checks the handlers of a queue or a tuple space: for dead letters, failures, and items that are held too long.
 * `hasBacklog` says that work waits whose end will free capacity.
 */
const checkHandlers = Effect.fnUntraced(function* (
  context: CheckContext,
  collection: string,
  items: InspectItems.Items,
  noun: "item" | "tuple",
  hasBacklog: boolean
) {
  const { nowMillis, past } = context
  const { dead, inFlight } = items
  const track = past.of("handler", collection)
  const hasDead = dead.found.length > 0
  const isBlocking = hasDead && inFlight.length === 0 && !hasBacklog && (yield* isStillFull(context, collection))
  const blocking = isBlocking ? ". It is full, and blocks producers until dead letters are retried or removed" : ""
  const hanging = inFlight.length > 0 && checkHanging(track, "handler", nowMillis)
  return [
    hasDead && deadLetters(dead, track, nowMillis, blocking),
    checkFailures(context, collection, items, noun),
    unreadable(context, collection, noun, items.waiting.length + items.delayed.length > 0),
    hanging && { ...hanging, list: "leased" },
    yield* heldTooLong(context, collection, inFlight, noun)
  ]
})

export const isIdle = (takes: Track | undefined, nowMillis: number): boolean =>
  isLate(nowMillis - (takes?.total.course?.lastMillis ?? -Infinity))

const checkLateItem = Effect.fnUntraced(function* (
  context: CheckContext,
  collection: string,
  item: InspectItems.Found,
  noun: string,
  name?: string
) {
  const [offers, takes] = [context.past.of("offer", collection, name), context.past.of("take", collection, name)]
  const millis = yield* ageOf(context, collection, item)
  if (!isLate(millis, usualItemWait(offers, takes))) return undefined
  return overdue(`${noun}s are ${minutes(millis)} late`, {
    list: noun === "item" ? "waiting" : item.dueMillis === undefined ? "available" : "delayed",
    cause: causeOf(item.failure).cause,
    detail: isIdle(takes, context.nowMillis)
      ? "Nothing is taking them. Check that a consumer is running"
      : withLatency("The consumers can't keep up", context.past.breakdown("handler", collection), context.nowMillis)
  })
})

export const queueProblems = Effect.fnUntraced(function* (context: CheckContext, collection: string, isEmpty: boolean) {
  const items = isEmpty ? InspectItems.none : yield* InspectItems.ofQueue(collection)
  const late = yield* Effect.forEach(items.waiting, (item) => checkLateItem(context, collection, item, "item"))
  const hasBacklog = items.waiting.some(({ dueMillis }) => dueMillis === undefined)
  return problemsAbout(
    { subject: "queue", collection },
    ...(yield* checkHandlers(context, collection, items, "item", hasBacklog)),
    ...late
  )
})

/**
 * Finds the problems of a tuple space. Old tuples need not be a backlog, because they may be data that is only read. So
 * they count only if tuples of their kind were taken before, or if takers wait and no take was ever reported.
 */
export const spaceProblems = Effect.fnUntraced(function* (context: CheckContext, collection: string, isEmpty: boolean) {
  const items = isEmpty ? InspectItems.none : yield* InspectItems.ofSpace(SpaceStatus.keysOf(collection))
  // A tuple that is delayed for a retry is a work item and not mere data, whatever its kind.
  const delayed = items.waiting.find(({ dueMillis }) => dueMillis !== undefined)
  const overdueRetry = delayed && (yield* checkLateItem(context, collection, delayed, "tuple"))
  const problems = [
    ...problemsAbout(
      { subject: "space", collection },
      // Available tuples may be data that stays.
      ...(yield* checkHandlers(context, collection, items, "tuple", false)),
      overdueRetry
    )
  ]
  const offers = items.waiting.length === 0 ? [] : context.past.breakdown("offer", collection)
  const isStarved =
    offers.length > 0 &&
    context.past.breakdown("take", collection).length === 0 &&
    (yield* SpaceStatus.hasTakers(collection))
  for (const { total } of offers) {
    if (!isStarved && context.past.of("take", collection, total.job) === undefined) continue
    const versions = yield* SpaceStatus.versionsOf(
      collection,
      offers.length > 1 ? total.job : undefined,
      minBacklogTuples
    )
    if (versions.length < minBacklogTuples) continue
    const late = yield* checkLateItem(context, collection, { version: versions[0]! }, "tuple", total.job)
    problems.push(...problemsAbout({ subject: "space", collection, name: total.job || undefined }, late))
  }
  return problems
})
