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

/** Unreadable values are a problem from so many on. During a deploy, old processes meet a few values of new ones. */
const manyUnreadable = 4

/**
 * Old tuples of a kind count as a backlog from so many on. Fewer may be tokens, which are meant to rest in their space.
 */
const manyTuples = 10

export const unreadable = ({ nowMillis, past }: Look, collection: string, noun: string): Answer | undefined => {
  const track = past.of("unreadable", collection)
  return recurs(track, manyUnreadable, () => ({
    ...lastFault(track!, nowMillis),
    message: `workers can't read some ${noun}s`
  }))
}

/** An item has a version, but no time. It is at least as old as the first report of offers that has a later version. */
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
  const offers = past.parts("offer", collection)
  const recent = offers.flatMap((track) => track.recent)
  const millis = ageBy([...recent, ...offers.flatMap((track) => track.days)])
  if (offers.length === 0 || recent.some(({ course }) => course && course.version < item.version)) return millis
  const steps = (yield* day)?.steps.flat() ?? []
  return Math.max(millis, ageBy(steps.filter(({ kind, name }) => kind === "offer" && name === collection)))
})

const sinceTake = ({ nowMillis, past }: Look, collection: string): number =>
  nowMillis - Math.max(...past.parts("take", collection).map(({ total }) => total.course?.lastMillis ?? -Infinity))

const ofHandlers = Effect.fnUntraced(function* (
  look: Look,
  collection: string,
  items: InspectItems.Items,
  noun: string
) {
  const { nowMillis, past } = look
  const { dead, inFlight } = items
  const track = past.of("handler", collection)
  // A handler in a client reports nothing, and neither does a dead one. But its item was taken by the last take at the latest.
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
        detail: "It hangs, or its process has died"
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
      ? "Nobody takes them. Check that a consumer runs"
      : withPace("The consumers don't keep up", look.past.parts("handler", collection), look.nowMillis)
  })
})

export const queueProblems = Effect.fnUntraced(function* (look: Look, collection: string) {
  const items = yield* InspectItems.ofQueue(collection)
  const late = yield* Effect.forEach(items.waiting, (item) => lateItems(look, collection, item, "item"))
  return about({ subject: "queue", collection }, ...(yield* ofHandlers(look, collection, items, "item")), ...late)
})

/** Tuples may be data that is only read. They are work if such tuples were taken before, or if takers have never got any. */
export const spaceProblems = Effect.fnUntraced(function* (look: Look, collection: string) {
  const items = yield* InspectItems.ofSpace(SpaceStatus.keysOf(collection))
  const problems = [
    ...about({ subject: "space", collection }, ...(yield* ofHandlers(look, collection, items, "tuple")))
  ]
  const offers = items.waiting.length === 0 ? [] : look.past.parts("offer", collection)
  const isStarved =
    offers.length > 0 && look.past.parts("take", collection).length === 0 && (yield* SpaceStatus.hasTakers(collection))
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
    ? "It takes no messages. Check that it runs"
    : withPace("It does not keep up", track ? [track] : [], nowMillis)
  const why = track?.total.course?.streak ? lastFault(track, nowMillis) : { detail }
  return about(
    { subject: "subscription", collection, name },
    fails(track, tolerances.subscription, nowMillis) ??
      hangs(track, "handler", nowMillis) ??
      (isBehind && overdue(`is ${minutes(lagMillis)} behind`, why))
  )
}
