/** Finds the subscriptions of a topic that fail or are overdue. `questions.ts` has the rules. */
import * as Effect from "effect/Effect"
import { topicTreePrefix } from "@weft/domain/core/locks/CoordinationCells"
import { InspectTopics, shellWord } from "@weft/domain/internal"
import { maxRows, type Problem, type Subscription } from "../../protocol/operators/AdminResponses.ts"
import { lockArguments } from "../lockPaths.ts"
import { subscriptionsOf } from "../topics.ts"
import type { EntryOf, Read } from "../Viewer.ts"
import { minutes } from "../words.ts"
import type { CheckContext } from "./CheckContext.ts"
import { deadLetters, isIdle } from "./items.ts"
import { usualWait } from "./Past.ts"
import {
  causeOf,
  checkFailing,
  checkHanging,
  type Finding,
  isLate,
  keepFailing,
  lastFault,
  overdue,
  problemsAbout,
  tolerances,
  withAdvice,
  withLatency,
  withoutCulprit
} from "./questions.ts"

/** The stored error of the next message. The reports add where it has happened. */
const whyNextFails = ({ nowMillis, past }: CheckContext, collection: string, { error, name }: Subscription) => {
  const track = past.of("handler", collection, name)
  return causeOf(error, track && lastFault(track, nowMillis)?.detail)
}

/**
 * The reports tell that runs have failed, but not on which message, and that one may have been skipped since. So only
 * the failure that is stored with the next message makes it the culprit.
 */
const checkFailures = (context: CheckContext, collection: string, subscription: Subscription, hasDead: boolean) => {
  const { failures, name, next } = subscription
  const reported = checkFailing(
    context.past.of("handler", collection, name),
    tolerances.subscription,
    context.nowMillis
  )
  if (failures === undefined) return reported && !hasDead ? withoutCulprit(reported, "unread message") : undefined
  const finding = reported ?? keepFailing(1, failures, () => `message ${next}`)
  const topic = shellWord(collection)
  const advice = `\`weft topic show ${topic} ${next}\` shows the message, and \`weft topic skip ${topic} ${shellWord(name)} ${next}\` skips it`
  return finding && withAdvice({ ...finding, ...whyNextFails(context, collection, subscription), item: next }, advice)
}

const checkDelay = (context: CheckContext, collection: string, subscription: Subscription): Finding | undefined => {
  const [{ nowMillis, past }, { failures, lagMillis, name, next }] = [context, subscription]
  const [track, takes] = [past.of("handler", collection, name), past.of("take", collection, name)]
  const hanging = checkHanging(track, "handler", nowMillis)
  // The message of a hanging handler may have been skipped already, so the next one may be innocent.
  const interrupt = `\`weft lock free ${lockArguments([name], topicTreePrefix + collection)} --yes\` interrupts a worker's handler`
  if (hanging !== undefined) return withAdvice(hanging, interrupt)
  if (lagMillis === undefined || !isLate(lagMillis, usualWait(takes, nowMillis))) return undefined
  const detail = isIdle(takes, nowMillis)
    ? "It is not taking messages. Check that it is running"
    : withLatency("It can't keep up", track ? [track] : [], nowMillis)
  const why = failures === undefined ? { detail } : whyNextFails(context, collection, subscription)
  return withAdvice(overdue(`is ${minutes(lagMillis)} behind`, { ...why, item: next }), `Its next message is ${next}`)
}

/** A subscription that is stuck is reported beside its dead letters, because those may be old. */
export const topicProblems = (context: CheckContext, topic: EntryOf<"DTopic">): Read<ReadonlyArray<Problem>> =>
  Effect.zipWith(subscriptionsOf(topic, 1), InspectTopics.deadBySubscription(topic.name, maxRows), (all, dead) => {
    const collection = topic.name
    const letters = Array.from(dead, ([name, found]): Problem => {
      const finding = deadLetters(found, context.past.of("handler", collection, name), context.nowMillis)
      const advice = `\`weft topic list ${shellWord(collection)} ${shellWord(name)} --dead\` lists them`
      return { subject: "subscription", collection, name, ...withAdvice(finding, advice) }
    })
    const stuck = all
      .filter(({ next }) => next !== undefined)
      .flatMap((each) => {
        const failing = checkFailures(context, collection, each, dead.has(each.name))
        // A message that fails explains the delay.
        const delay = failing?.item === undefined && checkDelay(context, collection, each)
        return problemsAbout({ subject: "subscription", collection, name: each.name }, failing, delay)
      })
    return [...letters, ...stuck]
  })
