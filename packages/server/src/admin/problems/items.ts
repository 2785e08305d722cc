/**
 * Finds the queues, tuple spaces and subscriptions of topics that fail or are overdue. `questions.ts` has the rules.
 */
import * as Effect from "effect/Effect"
import { topicTreePrefix } from "@weft/domain/core/locks/CoordinationCells"
import type { Stats } from "@weft/domain/core/reports/Stats"
import { InspectItems, shellWord } from "@weft/domain/internal"
import * as SpaceStatus from "@weft/tuplespace/internal/SpaceStatus"
import type { Problem, Subscription } from "../../protocol/operators/AdminResponses.ts"
import { lockArguments } from "../lockPaths.ts"
import { minutes, plural } from "../words.ts"
import type { CheckContext } from "./CheckContext.ts"
import { type Track, usualItemWait, usualRun, usualWait } from "./Past.ts"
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
  withLatency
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
  noun: string
): Finding | undefined => {
  const track = past.of("unreadable", collection)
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

const withAdvice = (finding: Finding, advice: string): Finding => ({
  ...finding,
  detail: finding.detail === undefined ? advice : `${finding.detail}. ${advice}`
})

/** Finds items that fail each time. The reports of handlers don't show them while other items succeed. */
const checkRedeliveries = ({ delayed }: InspectItems.Items, noun: string): Finding | undefined => {
  const failing = delayed.filter(({ failure }) => failure !== undefined)
  const [worst] = failing.toSorted((a, b) => b.deliveries! - a.deliveries!)
  const subject = () => `${delayed.length === InspectItems.maxItems ? "at least " : ""}${plural(failing.length, noun)}`
  const finding = worst && keepFailing(failing.length, worst.deliveries!, subject)
  return finding && { ...finding, ...causeOf(worst!.failure) }
}

const deadLetters = (
  dead: ReadonlyArray<InspectItems.Found>,
  track: Track | undefined,
  nowMillis: number,
  more = ""
): Finding => {
  const failure = dead.at(-1)?.failure
  return {
    kind: "failing",
    level: "error",
    list: "dead",
    message: `${dead.length === InspectItems.maxItems ? "at least " : ""}${plural(dead.length, "dead letter")}${more}`,
    ...(failure === undefined ? track && lastFault(track, nowMillis) : causeOf(failure))
  }
}

/**
 * Checks the handlers of a queue or a tuple space: for dead letters, failures, and items that are held too long.
 * `hasBacklog` says that work waits whose end will free capacity.
 */
const checkHandlers = Effect.fnUntraced(function* (
  context: CheckContext,
  collection: string,
  items: InspectItems.Items,
  noun: string,
  hasBacklog: boolean
) {
  const { nowMillis, past } = context
  const { dead, inFlight } = items
  const track = past.of("handler", collection)
  const isBlocking =
    dead.length > 0 && inFlight.length === 0 && !hasBacklog && (yield* isStillFull(context, collection))
  const blocking = isBlocking ? ". It is full, and blocks producers until dead letters are retried or removed" : ""
  const failing =
    items.waiting.length + inFlight.length > 0 &&
    (checkFailing(track, tolerances.item, nowMillis) ?? checkRedeliveries(items, noun))
  // The dashboard lists the due items of a queue as waiting, but the due tuples of a space as delayed.
  const isInBackoff = items.delayed.some(
    ({ dueMillis, failure }) => failure !== undefined && (noun === "tuple" || dueMillis! > nowMillis)
  )
  const command = `weft ${noun === "tuple" ? "tuple" : "queue"} retry-delayed ${shellWord(collection)}`
  const endBackoffs = `\`${command}\` ends the backoffs`
  return [
    dead.length > 0 && deadLetters(dead, track, nowMillis, blocking),
    failing && isInBackoff ? { ...withAdvice(failing, endBackoffs), list: "delayed" } : failing,
    unreadable(context, collection, noun),
    inFlight.length > 0 && checkHanging(track, "handler", nowMillis),
    yield* heldTooLong(context, collection, inFlight, noun)
  ]
})

const isIdle = (takes: Track | undefined, nowMillis: number): boolean =>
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

/**
 * Finds the problems of a topic's subscriptions. One that is stuck is reported beside its dead letters, because those may
 * be old.
 */
export const topicProblems = (
  context: CheckContext,
  collection: string,
  subscriptions: ReadonlyArray<Subscription>,
  dead: ReadonlyMap<string, ReadonlyArray<InspectItems.Found>>
): ReadonlyArray<Problem> => [
  ...Array.from(dead, ([name, letters]): Problem => {
    const finding = deadLetters(letters, context.past.of("handler", collection, name), context.nowMillis)
    const advice = `\`weft topic list ${shellWord(collection)} ${shellWord(name)} --dead\` lists them`
    return { subject: "subscription", collection, name, ...withAdvice(finding, advice) }
  }),
  ...subscriptions.flatMap((each) => subscriptionProblems(context, collection, each))
]

const subscriptionProblems = (
  { nowMillis, past }: CheckContext,
  collection: string,
  { lagMillis, name, next }: Subscription
): ReadonlyArray<Problem> => {
  if (lagMillis === undefined) return []
  const track = past.of("handler", collection, name)
  const takes = past.of("take", collection, name)
  const isBehind = isLate(lagMillis, usualWait(takes, nowMillis))
  const detail = isIdle(takes, nowMillis)
    ? "It is not taking messages. Check that it is running"
    : withLatency("It can't keep up", track ? [track] : [], nowMillis)
  const why = track?.total.course?.streak ? lastFault(track, nowMillis) : { detail }
  const failing = checkFailing(track, tolerances.subscription, nowMillis)
  const hanging = checkHanging(track, "handler", nowMillis)
  const skip = `\`weft topic skip ${shellWord(collection)} ${shellWord(name)} ${next}\` skips its next message`
  // The message of a hanging handler may have been skipped already, so the next one may be innocent.
  const interrupt = `\`weft lock free ${lockArguments([name], topicTreePrefix + collection)} --yes\` interrupts a worker's handler`
  const behind = isBehind && withAdvice(overdue(`is ${minutes(lagMillis)} behind`, why), `Its next message is ${next}`)
  return problemsAbout(
    { subject: "subscription", collection, name },
    (failing && withAdvice(failing, skip)) ?? (hanging && withAdvice(hanging, interrupt)) ?? behind
  )
}
