/** A topic with two subscriptions. */
import { Effect } from "effect"
import { DTopic, Tx } from "@weft/domain"
import { between, oneOf, several, small, value } from "./arguments.ts"
import { fails, kind, type Model, rowsFor, waits, type Work } from "./Kind.ts"
import type { Value } from "./schemas.ts"

interface Log {
  /** Includes the trimmed ones. */
  readonly messages: Array<string>
  trimmed: number
  /** The index of each subscription's next message. */
  readonly cursors: Record<string, number>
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

const next = ({ data, isOwn }: Model<Log>, name: string) => {
  const index = Math.max(data.cursors[name] ?? 0, data.trimmed)
  const message = data.messages[index]
  if (message === undefined) return waits
  data.cursors[name] = index + 1
  return isOwn(message) ? fails("InvalidInput") : message
}

export const topic = kind<Topic, Log>({
  declare: ({ name, use, values }) => use(DTopic.make(name, values)),
  empty: { messages: [], trimmed: 0, cursors: {} },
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
    "DTopic.subscribe": write(
      [reader, small],
      (h, name, last) => Effect.asVoid(h.subscribe(name, { from: { last } })),
      (m, name, last) => (name in m.data.cursors ? undefined : seek(m, name, last))
    ),
    // Alone, it works in several commits.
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
    "Subscription.remove": write(
      [reader],
      (h, name) => withReader(h, name, ({ remove }) => remove),
      ({ data }, name) => void delete data.cursors[name],
      { runsOnly: "inTransaction" }
    ),
    "Subscription.take": write(
      [reader],
      (h, name) => withReader(h, name, ({ take }) => Effect.map(take, ({ value }) => value)),
      next,
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "Subscription.process": write(
      [reader],
      (h, name) => withReader(h, name, ({ process }) => process(({ value }) => Effect.succeed(value))),
      next,
      { runsOnly: "inTransaction", mayWait: true }
    )
  }
})
