/**
 * Tests `DTopic`, a log of messages in a store. Random operations run on it and on a plain array, and must give the
 * same results. Subscriptions read only if there is a message, so no operation waits.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DTopic from "../../../../src/data/collections/topic/DTopic.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import type * as Prng from "../../../../testing/Prng.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

interface Message {
  readonly value: number
  readonly expiry: number
}
interface Model {
  /** How many messages have expired and were dropped. */
  dropped: number
  messages: ReadonlyArray<Message>
  /** How many messages each subscription has read or skipped. */
  subscriptions: ReadonlyArray<readonly [name: string, read: number]>
}
type Topic = DTopic.DTopic<number, Store>

const timeToLive = 60
const names = ["a", "b", "c"]

const liveMessages = (m: Model, now: number): ReadonlyArray<Message> => m.messages.filter(({ expiry }) => expiry > now)

const publish = (m: Model, values: ReadonlyArray<number>, now: number): void => {
  m.dropped = expiredCount(m, now)
  m.messages = [...liveMessages(m, now), ...values.map((value) => ({ value, expiry: now + timeToLive }))]
}

/** Returns how many messages were ever published. */
const publishedCount = (m: Model): number => m.dropped + m.messages.length
/** Returns how many of them have expired. */
const expiredCount = (m: Model, now: number): number => publishedCount(m) - liveMessages(m, now).length

const valuesOf = (m: Model, now: number): ReadonlyArray<number> => liveMessages(m, now).map(({ value }) => value)

const readCountOf = (m: Model, name: string): number | undefined => m.subscriptions.find(([each]) => each === name)?.[1]

/** Drops all messages but the newest `last`. */
const trim = (m: Model, last: number): void => {
  const dropped = Math.max(0, m.messages.length - last)
  m.messages = m.messages.slice(dropped)
  m.dropped += dropped
}

const setReadCount = (m: Model, name: string, read: number | undefined): void => {
  const others = m.subscriptions.filter(([each]) => each !== name)
  m.subscriptions = read === undefined ? others : [...others, [name, read]]
}

const publishStep = (topic: Topic, random: Prng.Prng): Step<Model> => {
  const values = Array.from({ length: random.below(4) }, () => random.below(1000))
  return {
    text: `publishAll(${values.join()})`,
    effect: topic.publishAll(values),
    model: (m, now) => publish(m, values, now)
  }
}

/** Steps that move a subscription. In a transaction they could not advance past that transaction's own messages. */
const subscriptionStep = (topic: Topic, model: Model, random: Prng.Prng, now: number): Step<Model> => {
  const name = random.pick(names)
  const last = random.below(4)
  if (random.chance(0.1)) {
    return { text: `trim to the last ${last}`, effect: topic.trim({ last }), model: (m) => trim(m, last) }
  }
  const from = random.pick([undefined, "start", { last }] as const)
  const startPosition = (m: Model, at: number): number =>
    from === undefined
      ? publishedCount(m)
      : Math.max(expiredCount(m, at), from === "start" ? 0 : publishedCount(m) - last)
  const text = `${name}, from ${JSON.stringify(from)}`
  const read = readCountOf(model, name)
  if (read === undefined) {
    return {
      text: `subscribe ${text}`,
      effect: Effect.map(topic.subscribe(name, { from }), (subscription) => subscription.name),
      model: (m, at) => {
        setReadCount(m, name, startPosition(m, at))
        return name
      }
    }
  }
  const withSubscription = <A, E, R>(
    run: (subscription: DTopic.Subscription<number, Store>) => Effect.Effect<A, E, R>
  ) => Effect.flatMap(topic.subscribe(name), run)
  if (random.chance(0.1)) {
    return {
      text: `remove ${name}`,
      effect: withSubscription(({ remove }) => remove),
      model: (m) => setReadCount(m, name, undefined)
    }
  }
  if (random.chance(0.15)) {
    return {
      text: `seek ${text}`,
      effect: withSubscription(({ seek }) => seek(from ?? { last: 0 })),
      model: (m, at) => setReadCount(m, name, startPosition(m, at))
    }
  }
  if (Math.max(read, expiredCount(model, now)) === publishedCount(model)) return publishStep(topic, random)
  return {
    text: `process ${name}`,
    effect: withSubscription(({ process }) => process(({ hasMissed, value }) => Effect.succeed([value, hasMissed]))),
    model: (m, at) => {
      const before = readCountOf(m, name)!
      const next = Math.max(before, expiredCount(m, at))
      setReadCount(m, name, next + 1)
      return [m.messages[next - m.dropped]!.value, next > before]
    }
  }
}

export const topicSubject: Subject<Topic, Model> = {
  name: "DTopic",
  make: () => DTopic.make("topic", { value: ofKind(Schema.Int), timeToLive }),
  model: () => ({ dropped: 0, messages: [], subscriptions: [] }),
  step: (topic, _, random) =>
    random.chance(0.6)
      ? publishStep(topic, random)
      : {
          text: "values()",
          effect: topic.values({ limit: 10_000 }),
          model: valuesOf
        },
  stepOutsideTransaction: subscriptionStep,
  readEverything: (topic) => ({
    text: "everything",
    effect: Effect.all([topic.values({ limit: 10_000 }), topic.subscriptions]),
    model: (m, now) => [valuesOf(m, now), m.subscriptions.map(([name]) => name).sort()]
  })
}
