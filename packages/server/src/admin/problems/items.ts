/**
 * Finds the queues, tuple spaces and subscriptions of topics that fail or are overdue. `questions.ts` has the rules.
 */
import * as Effect from "effect/Effect"
import type { Stats } from "@weft/domain/core/reports/Stats"
import { InspectItems } from "@weft/domain/internal"
import * as SpaceStatus from "@weft/tuplespace/internal/SpaceStatus"
import type { Problem, Subscription } from "../../protocol/operators/AdminAnswers.ts"
import { minutes, some } from "../words.ts"
import type { Look } from "./Look.ts"
import { type Track, usualItemWait, usualRun, usualWait } from "./Past.ts"
import {
  about,
  type Answer,
  causeOf,
  fails,
  hangs,
  isLate,
  isLong,
  lastFault,
  overdue,
  recurs,
  tolerances,
  withPace
} from "./questions.ts"

/**
 * So many recent reads of unreadable values are a problem. Fewer are normal during a deploy, when old processes meet a
 * few values that new ones have written.
 */
const manyUnreadable = 4

/**
 * So many old tuples of one kind count as a backlog. Fewer may be tuples that serve as locks or permits, and are meant
 * to stay in their space.
 */
const manyTuples = 10

export const unreadable = ({ nowMillis, past }: Look, collection: string, noun: string): Answer | undefined => {
  const track = past.of("unreadable", collection)
  return recurs(track, manyUnreadable, () => ({
    ...lastFault(track!, nowMillis),
    message: `workers can't read some ${noun}s`
  }))
}

/**
 * Estimates the age of an item in milliseconds. An item has the version of its commit, but no time. A report of offers
 * has both. So the item is at least as old as the earliest such report whose version is not below the item's.
 */
const ageOf = Effect.fnUntraced(function* (
  { day, nowMillis, past }: Look,
  collection: string,
  item: InspectItems.Found
) {
  if (item.dueMillis !== undefined) return nowMillis - item.dueMillis
  const ageBy = (all: ReadonlyArray<Stats>) =>
    all.reduce(
      (age, { course }) =>
        course && course.version >= item.version ? Math.max(age, nowMillis - course.lastMillis) : age,
      0
    )
  const offers = past.breakdown("offer", collection)
  const recent = offers.flatMap((track) => track.recent)
  const millis = ageBy([...recent, ...offers.flatMap((track) => track.days)])
  // If a recent report is from before the item, the estimate is good. Otherwise the item may be older than the recent
  // reports, so read those of the last day, which are finer than one sum for each day.
  if (offers.length === 0 || recent.some(({ course }) => course && course.version < item.version)) return millis
  const steps = (yield* day)?.steps.flat() ?? []
  return Math.max(millis, ageBy(steps.filter(({ kind, name }) => kind === "offer" && name === collection)))
})

/** Milliseconds since any consumer last took an item. `Infinity` if no take was reported. */
const sinceTake = ({ nowMillis, past }: Look, collection: string): number =>
  nowMillis - Math.max(...past.breakdown("take", collection).map(({ total }) => total.course?.lastMillis ?? -Infinity))

/** Checks the handlers of a queue or a tuple space: for dead letters, failures, and items that are held too long. */
const ofHandlers = Effect.fnUntraced(function* (
  look: Look,
  collection: string,
  items: InspectItems.Items,
  noun: string
) {
  const { nowMillis, past } = look
  const { dead, inFlight } = items
  const track = past.of("handler", collection)
  // Estimates how long a handler has held the first item in flight. The reports can't tell if the handler runs in a
  // client of a server, or if its process has died. But the item has been held at least since the last reported take,
  // unless the item itself is younger than that.
  const heldMillis = inFlight[0]
    ? Math.min(yield* ageOf(look, collection, inFlight[0]), sinceTake(look, collection))
    : 0
  const failure = dead.at(-1)?.failure
  return [
    dead.length > 0 &&
      ({
        kind: "failing",
        level: "error",
        list: "dead",
        message: `${dead.length === InspectItems.maxItems ? "at least " : ""}${some(dead.length, "dead letter")}`,
        ...(failure === undefined ? track && lastFault(track, nowMillis) : causeOf(failure))
      } satisfies Answer),
    items.waiting.length + inFlight.length > 0 && fails(track, tolerances.item, nowMillis),
    unreadable(look, collection, noun),
    inFlight.length > 0 && hangs(track, "handler", nowMillis),
    isLong(heldMillis, usualRun(track)) &&
      overdue(`a handler has held its ${noun} for ${minutes(heldMillis)}`, {
        detail: "It is stuck, or its process has died"
      })
  ]
})

const isIdle = (takes: Track | undefined, nowMillis: number): boolean =>
  isLate(nowMillis - (takes?.total.course?.lastMillis ?? -Infinity))

const lateItems = Effect.fnUntraced(function* (
  look: Look,
  collection: string,
  item: InspectItems.Found,
  noun: string,
  name?: string
) {
  const [offers, takes] = [look.past.of("offer", collection, name), look.past.of("take", collection, name)]
  const millis = yield* ageOf(look, collection, item)
  if (!isLate(millis, usualItemWait(offers, takes))) return undefined
  return overdue(`${noun}s are ${minutes(millis)} late`, {
    cause: causeOf(item.failure).cause,
    detail: isIdle(takes, look.nowMillis)
      ? "Nothing is taking them. Check that a consumer is running"
      : withPace("The consumers can't keep up", look.past.breakdown("handler", collection), look.nowMillis)
  })
})

export const queueProblems = Effect.fnUntraced(function* (look: Look, collection: string, isEmpty: boolean) {
  const items = isEmpty ? InspectItems.none : yield* InspectItems.ofQueue(collection)
  const late = yield* Effect.forEach(items.waiting, (item) => lateItems(look, collection, item, "item"))
  return about({ subject: "queue", collection }, ...(yield* ofHandlers(look, collection, items, "item")), ...late)
})

/**
 * Finds the problems of a tuple space. Old tuples need not be a backlog, because they may be data that is only read. So
 * they count only if tuples of their kind were taken before, or if takers wait and no take was ever reported.
 */
export const spaceProblems = Effect.fnUntraced(function* (look: Look, collection: string, isEmpty: boolean) {
  const items = isEmpty ? InspectItems.none : yield* InspectItems.ofSpace(SpaceStatus.keysOf(collection))
  const problems = [
    ...about({ subject: "space", collection }, ...(yield* ofHandlers(look, collection, items, "tuple")))
  ]
  const offers = items.waiting.length === 0 ? [] : look.past.breakdown("offer", collection)
  const isStarved =
    offers.length > 0 &&
    look.past.breakdown("take", collection).length === 0 &&
    (yield* SpaceStatus.hasTakers(collection))
  for (const { total } of offers) {
    if (!isStarved && look.past.of("take", collection, total.job) === undefined) continue
    const versions = yield* SpaceStatus.versionsOf(collection, offers.length > 1 ? total.job : undefined, manyTuples)
    if (versions.length < manyTuples) continue
    const late = yield* lateItems(look, collection, { version: versions[0]! }, "tuple", total.job)
    problems.push(...about({ subject: "space", collection, name: total.job || undefined }, late))
  }
  return problems
})

export const subscriptionProblems = (
  { nowMillis, past }: Look,
  collection: string,
  { lagMillis, name }: Subscription
): ReadonlyArray<Problem> => {
  if (lagMillis === undefined) return []
  const track = past.of("handler", collection, name)
  const takes = past.of("take", collection, name)
  const isBehind = isLate(lagMillis, usualWait(takes, nowMillis))
  const detail = isIdle(takes, nowMillis)
    ? "It is not taking messages. Check that it is running"
    : withPace("It can't keep up", track ? [track] : [], nowMillis)
  const why = track?.total.course?.streak ? lastFault(track, nowMillis) : { detail }
  return about(
    { subject: "subscription", collection, name },
    fails(track, tolerances.subscription, nowMillis) ??
      hangs(track, "handler", nowMillis) ??
      (isBehind && overdue(`is ${minutes(lagMillis)} behind`, why))
  )
}
