/**
 * The swarm's model (see `Kind.ts`) of three topics: one with two subscriptions, one that is streamed, and one whose
 * messages expire.
 */
import { Effect, Option, Record, Stream } from "effect"
import { type Changes, DTopic, Key, Tx } from "@weft/domain"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import { between, invalid, oneOf, plain, several, small, value } from "./arguments.ts"
import { type Expiry, fails, kind, type Model, rowsFor, waits, type Work } from "./Kind.ts"
import { textOf, type Value } from "./schemas.ts"
import { Witness } from "./Witness.ts"

interface Log {
  /** Includes the trimmed messages. */
  readonly messages: Array<string>
  trimmed: number
  /** The index of each subscription's next message. */
  readonly cursors: Record<string, number>
  /** The indexes of each subscription's dead and retried letters, in ascending order. */
  readonly dead: Record<string, Array<number>>
  readonly retried: Record<string, Array<number>>
}

type Topic = DTopic.DTopic<Value>

const { read, write } = rowsFor<Topic, Log>()

const reader = oneOf("0", "1")

/** Creates no subscription if its use is refused. */
const withReader = (h: Topic, name: string, use: (subscription: DTopic.Subscription<Value>) => Work) =>
  Tx.transact(Effect.flatMap(h.subscribe(name, { from: "start" }), use))

/** Calls `move` with the index of the `last` messages. A message of the same transaction has no position to move to. */
const beforeLast = ({ data, isOwn }: Model<Log>, last: number, move: (index: number) => void) => {
  const index = Math.max(data.trimmed, data.messages.length - last)
  return isOwn(data.messages[index - 1] ?? "") ? fails("InvalidInput") : void move(index)
}

const seek = (model: Model<Log>, name: string, last: number) =>
  beforeLast(model, last, (index) => (model.data.cursors[name] = index))

const next = ({ circumstances, data, isOwn, observed }: Model<Log>, name: string) => {
  const letter = data.retried[name]?.shift()
  if (letter !== undefined) return [data.messages[letter], false]
  const cursor = data.cursors[name] ?? data.trimmed
  const index = Math.max(cursor, data.trimmed)
  const message = data.messages[index]
  if (message === undefined) return waits
  data.cursors[name] = index + 1
  const isOfNewEpoch = circumstances.mayRaiseEpoch && Array.isArray(observed) && observed[1] === true
  return isOwn(message) ? fails("InvalidInput") : [message, cursor < index || isOfNewEpoch]
}

const shown = ({ hasMissed, value }: DTopic.Message<Value>) => [value, hasMissed]

/** Takes a message, and passes its position on. Returns what `next` does. */
const withPosition = (h: Topic, name: string, use: (position: Key.Stamp) => Work) =>
  withReader(h, name, ({ take }) =>
    Effect.map(
      Effect.tap(take, ({ position }) => use(position)),
      shown
    )
  )

/** Calls `use` with the index after the message that `next` returns. */
const afterNext = (model: Model<Log>, name: string, use: (index: number) => void) => {
  const letter = model.data.retried[name]?.[0]
  const result = next(model, name)
  if (Array.isArray(result)) use(letter === undefined ? model.data.cursors[name]! : letter + 1)
  return result
}

const addLetters = (letters: Log["dead"], name: string, added: ReadonlyArray<number>) =>
  void (letters[name] = [...new Set([...(letters[name] ?? []), ...added])].sort((a, b) => a - b))

/** The call creates the subscription, as each call of `withReader` does. */
const deadOf = ({ data }: Model<Log>, name: string) => {
  data.cursors[name] ??= data.trimmed
  return data.dead[name] ?? []
}

/** A gap before the message would be reported with the next one, which `test/topics` checks. So this seeks over it. */
const giveUpFirst = (h: Topic, name: string) =>
  withReader(h, name, ({ seek }) => Effect.andThen(seek("start"), giveUp(h, name)))

export const topic = kind<Topic, Log>({
  declare: ({ name, use, values }) => use(DTopic.make(name, values)),
  empty: { messages: [], trimmed: 0, cursors: {}, dead: {}, retried: {} },
  staples: ["DTopic.publish", "Subscription.take"],
  rows: {
    contents: read(
      [],
      (h) => h.values({ limit: 1_000 }),
      ({ data }) => data.messages.slice(data.trimmed)
    ),
    "DTopic.values": read(
      [between(1, 3)],
      (h, limit) => h.values({ limit }),
      ({ data }, limit) => data.messages.slice(data.trimmed, data.trimmed + limit)
    ),
    "DTopic.subscriptions": read(
      [],
      (h) => h.subscriptions,
      ({ data }) => Object.keys(data.cursors)
    ),
    "DTopic.publish": write(
      [value],
      (h, value) => h.publish(value),
      ({ data }, value) => void data.messages.push(value)
    ),
    "DTopic.publishAll": write(
      [several(value, 3)],
      (h, values) => h.publishAll(values),
      ({ data }, values) => void data.messages.push(...values)
    ),
    "DTopic.publishAll with an invalid value": write(
      [value],
      (h, value) => h.publishAll([value, invalid]),
      () => fails("InvalidInput"),
      { needsStore: true }
    ),
    "DTopic.subscribe from now": write(
      [reader],
      (h, name) => Effect.asVoid(h.subscribe(name)),
      (m, name) => (name in m.data.cursors ? undefined : seek(m, name, 0))
    ),
    "DTopic.subscribe": write(
      [reader, small],
      (h, name, last) => Effect.asVoid(h.subscribe(name, { from: { last } })),
      (m, name, last) => (name in m.data.cursors ? undefined : seek(m, name, last))
    ),
    // Outside a transaction, this operation makes several commits.
    "DTopic.trim": write(
      [small],
      (h, last) => h.trim({ last }),
      (m, last) => beforeLast(m, last, (index) => (m.data.trimmed = index)),
      { runsOnly: "inTransaction" }
    ),
    "Subscription.seek": write(
      [reader, small],
      (h, name, last) => withReader(h, name, ({ seek }) => seek({ last })),
      seek,
      { runsOnly: "inTransaction" }
    ),
    "Subscription.seek the start": write(
      [reader],
      (h, name) => withReader(h, name, ({ seek }) => seek("start")),
      ({ data }, name) => void (data.cursors[name] = data.trimmed),
      { runsOnly: "inTransaction" }
    ),
    "Subscription.seek a position": write(
      [reader, reader],
      (h, name, other) => withPosition(h, name, (position) => withReader(h, other, ({ seek }) => seek(position))),
      (m, name, other) => afterNext(m, name, (index) => (m.data.cursors[other] = index)),
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "DTopic.trim to a position": write(
      [reader],
      (h, name) => withPosition(h, name, h.trim),
      (m, name) => afterNext(m, name, (index) => (m.data.trimmed = Math.max(m.data.trimmed, index))),
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "Subscription.remove": write(
      [reader],
      (h, name) => withReader(h, name, ({ remove }) => remove),
      ({ data }, name) => [data.cursors, data.dead, data.retried].forEach((each) => delete each[name]),
      { runsOnly: "inTransaction" }
    ),
    "Subscription.deadLetters after a worker has given up": write(
      [reader],
      giveUpFirst,
      (m, name) => {
        m.data.cursors[name] = m.data.trimmed
        const result = afterNext(m, name, (index) => addLetters(m.data.dead, name, [index - 1]))
        return Array.isArray(result) ? undefined : result
      },
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "Subscription.deadLetters": write(
      [reader, between(1, 3)],
      (h, name, limit) =>
        withReader(h, name, ({ deadLetters }) =>
          Effect.map(deadLetters({ limit }), (all) => all.map(({ value }) => Option.getOrThrow(value)))
        ),
      (m, name, limit) =>
        deadOf(m, name)
          .slice(0, limit)
          .map((index) => m.data.messages[index]),
      { runsOnly: "inTransaction" }
    ),
    "Subscription.retryDeadLetters": write(
      [reader, between(1, 3)],
      (h, name, limit) => withReader(h, name, ({ retryDeadLetters }) => retryDeadLetters(limit)),
      (m, name, limit) => {
        const letters = deadOf(m, name).splice(0, limit)
        if (letters.length > 0) addLetters(m.data.retried, name, letters)
        return letters.length
      },
      { runsOnly: "inTransaction" }
    ),
    "Subscription.removeDeadLetters": write(
      [reader, between(1, 3)],
      (h, name, limit) => withReader(h, name, ({ removeDeadLetters }) => removeDeadLetters(limit)),
      (m, name, limit) => deadOf(m, name).splice(0, limit).length,
      { runsOnly: "inTransaction" }
    ),
    "Subscription.take": write(
      [reader],
      (h, name) => withReader(h, name, ({ take }) => Effect.map(take, shown)),
      next,
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "Subscription.process": write(
      [reader],
      (h, name) => withReader(h, name, ({ process }) => process((message) => Effect.succeed(shown(message)))),
      next,
      { runsOnly: "inTransaction", mayWait: true }
    )
  }
})

/** The stream of messages, in the form of changes. It resumes from a position without its tag. */
const messagesAsChanges = (h: Topic, { from }: Changes.Options) =>
  Stream.map(
    h.messages({ from: typeof from === "object" ? new Key.Stamp(from.version, from.index) : "start" }),
    ({ position: { index, version }, value }) =>
      // The cast is right: a watcher needs no other field of a change.
      ({ _tag: "Added", key: [version, index], value, version, index }) as any
  )

type Subscription = DTopic.Subscription<Value>

const processNext = ({ process }: Subscription) => process(({ value }) => Effect.succeed(textOf(value)))

const failure = "the handler has failed"

/** What a handler of the second message does, and the index of the message that must come next. */
type Handler = readonly [handle: (subscription: Subscription) => Work, next: number | undefined]

const handlers = {
  succeeds: [() => Effect.void, 2],
  fails: [() => Effect.fail(failure), 1],
  seeksBack: [({ seek }) => seek("start"), 0],
  isOvertaken: [(subscription) => Effect.andThen(processNext(subscription), processNext(subscription)), 3],
  unsubscribes: [({ remove }) => remove, undefined]
} satisfies Record<string, Handler>

/** `process` takes two commits, which the model can't follow. So this has its own subscription, and checks that itself. */
const processAlone = Effect.fnUntraced(function* (h: Topic, name: string, handler: keyof typeof handlers) {
  const messages = (yield* h.values({ limit: 4 })).map(textOf)
  if (messages.length < 4) return
  const [handle, index]: Handler = handlers[handler]
  const subscription = yield* h.subscribe(name, { from: "start" })
  yield* processNext(subscription)
  yield* Effect.catchIf(
    subscription.process(() => Effect.asVoid(handle(subscription))),
    (error) => error === failure,
    () => Effect.void
  )
  const isLeft = index !== undefined || (yield* h.subscriptions).includes(name)
  const found = isLeft ? yield* processNext(subscription) : undefined
  if (found !== (index === undefined ? undefined : messages[index]))
    (yield* Witness).fail(`After a handler that ${handler}, the next of ${messages} is ${found}`)
})

const ofStream = rowsFor<Topic, Array<string>>()

/** Nothing is removed from this topic, so a stream must get each message once, and in order. */
export const streamedTopic = kind<Topic, Array<string>>({
  declare: ({ name, use, values }) => use(DTopic.make(name, values)),
  empty: [],
  staples: ["DTopic.publishAll"],
  isPermanent: true,
  changes: messagesAsChanges,
  contentsOf: (copy) => copy.map(([, value]) => value),
  rows: {
    contents: ofStream.read(
      [],
      (h) => h.values({ limit: 10_000 }),
      ({ data }) => data
    ),
    "Subscription.process alone": ofStream.read(
      [plain(value.draw), oneOf(...Record.keys(handlers))],
      processAlone,
      () => undefined,
      { runsOnly: "alone", retriesInOutages: true }
    ),
    "DTopic.publishAll": ofStream.write(
      [several(value, 2)],
      (h, values) => h.publishAll(values),
      ({ data }, values) => void data.push(...values)
    )
  }
})

type Expiring = Array<{ readonly value: string; readonly expiry: Expiry | undefined }>

const ofExpiring = rowsFor<Topic, Expiring>()

export const expiringTopic = kind<Topic, Expiring>({
  timeToLive: 100,
  writersKeepExpired: true,
  declare: ({ name, use, values }) => use(DTopic.make(name, { ...values, timeToLive: 100 })),
  empty: [],
  staples: ["DTopic.publishAll"],
  rows: {
    contents: ofExpiring.read(
      [],
      (h) => h.values({ limit: 10_000 }),
      ({ data, isAlive }) => data.filter(({ expiry, value }) => isAlive(value, expiry)).map(({ value }) => value)
    ),
    "DTopic.publishAll": ofExpiring.write(
      [several(value, 2)],
      (h, values) => h.publishAll(values),
      (m, values) => void m.data.push(...values.map((value) => ({ value, expiry: m.expiryAfter(undefined) })))
    )
  }
})
