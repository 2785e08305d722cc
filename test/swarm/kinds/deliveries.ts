/**
 * A queue whose handlers fail. The model knows only which items were offered. The witness checks each delivery: its
 * number, that it is due, and that no other handler has the item. At the end, each item must be in exactly one place.
 */
import { Effect, Exit } from "effect"
import { DQueue } from "@weft/domain"
import { oneOf, value } from "./arguments.ts"
import { checksum } from "./details.ts"
import { kind, rowsFor, type Work } from "./Kind.ts"
import { textOf, toPlain, type Value } from "./schemas.ts"
import { waitsIfUnfinished, Witness, witnessed } from "./Witness.ts"

type Queue = DQueue.DQueue<Value>

interface Progress {
  /** A lower bound, by the witness's clock. */
  dueMillis: number
  failures: number
  /** Set if an interruption may have come between a failure and its commit. */
  isInDoubt?: true
  state: "queued" | "handled" | "succeeded" | "acknowledged"
}

const failure = "the handler has failed"
const maxDeliveries = 3
const redeliverAfter = (deliveries: number) => [0, 80][deliveries - 1] ?? 0
const clockErrorMillis = 20

/** So many deliveries of an item fail. */
const failuresOf = (text: string) => checksum(text) % (maxDeliveries + 1)

const makeLedger = () => ({ items: new Map<string, Progress>(), idleConsumers: 0 })

const offer = (h: Queue, value: Value, delay: number) =>
  witnessed(({ millis, shared }) => {
    shared(makeLedger).items.set(textOf(value), { dueMillis: millis() + delay, failures: 0, state: "queued" })
    return Effect.asVoid(h.offer(value, { delay }))
  })

const checkDelivery = ({ fail, mayLoseSessions, millis }: Witness["Service"], item: Progress, deliveries: number) => {
  if (item.state === "acknowledged") fail("An item is delivered after it was acknowledged")
  if (deliveries > maxDeliveries) fail(`An item has its delivery ${deliveries}`)
  if (mayLoseSessions) return
  if (item.state === "handled") fail("Two handlers have one item")
  if (item.isInDoubt) return
  if (deliveries !== item.failures + 1) fail(`An item has its delivery ${deliveries} after ${item.failures} failures`)
  if (millis() < item.dueMillis - clockErrorMillis) fail(`An item is delivered ${item.dueMillis - millis()} ms early`)
}

const consume = Effect.fnUntraced(function* (h: Queue, how: "process" | "takeLeased") {
  const witness = yield* Witness
  const ledger = witness.shared(makeLedger)
  let item: Progress | undefined
  const handle = Effect.fnUntraced(function* ({ deliveries, value }: DQueue.Delivery<Value>) {
    if (item === undefined) ledger.idleConsumers--
    const own = (item = ledger.items.get(textOf(value))!)
    checkDelivery(witness, own, deliveries)
    own.state = "handled"
    yield* Effect.onInterrupt(Effect.sleep(2), () => Effect.sync(() => (own.state = "queued")))
    if (deliveries > failuresOf(textOf(value))) return void (own.state = "succeeded")
    Object.assign(own, {
      state: "queued",
      failures: deliveries,
      dueMillis: witness.millis() + redeliverAfter(deliveries)
    })
    return yield* Effect.fail(failure)
  })
  const work: Work =
    how === "process"
      ? h.process((_, delivery) => handle(delivery))
      : Effect.scoped(Effect.flatMap(h.takeLeased, handle))
  const note = (exit: Exit.Exit<unknown, unknown>) => {
    if (item === undefined) ledger.idleConsumers--
    else if (Exit.isSuccess(exit)) item.state = "acknowledged"
    else if (Exit.hasInterrupts(exit)) item.isInDoubt = true
  }
  ledger.idleConsumers++
  yield* Effect.onExit(work, (exit) => Effect.sync(() => note(exit))).pipe(
    Effect.catchIf(
      (error) => error === failure,
      () => Effect.void
    )
  )
})

/** Returns the items that are in the queue, or whose handler has succeeded. */
const audit = Effect.fnUntraced(function* (h: Queue) {
  const { fail, mayLoseSessions, shared } = yield* Witness
  const { idleConsumers, items } = shared(makeLedger)
  const available = (yield* h.values()).map(textOf)
  const letters = yield* h.deadLetters()
  const stored = [...available, ...letters.map(({ value }) => toPlain(value) as string)]
  const size = yield* h.size
  if (size !== available.length) fail(`The size is ${size}, but ${available.length} items are available`)
  if (new Set(stored).size < stored.length) fail(`An item is there twice: ${stored}`)
  if (stored.some((text) => items.get(text)!.state === "acknowledged")) fail(`An acknowledged item is among ${stored}`)
  if (!mayLoseSessions && idleConsumers > 0 && size > 0) fail(`Consumers wait beside ${available}`)
  for (const { deliveries } of letters)
    if (!mayLoseSessions && deliveries !== maxDeliveries) fail(`A dead letter has had ${deliveries} deliveries`)
  const done = [...items].filter(([, { state }]) => state === "succeeded" || state === "acknowledged")
  return [...new Set([...stored, ...done.map(([text]) => text)])].sort()
})

const { read, write } = rowsFor<Queue, Array<string>>()

export const failingQueue = kind<Queue, Array<string>>({
  declare: ({ name, use, values }) => use(DQueue.make(name, { ...values, maxDeliveries, redeliverAfter })),
  empty: [],
  staples: ["DQueue.offer", "DQueue.process", "DQueue.takeLeased"],
  isPermanent: true,
  rows: {
    contents: read([], audit, ({ data }) => data, { runsOnly: "inAudit" }),
    "DQueue.offer": write(
      [value, oneOf(0, 0, 60, 300)],
      offer,
      (m, value) => void (m.data = [...m.data, value].sort()),
      { needsStore: true }
    ),
    "DQueue.process": read([], (h) => consume(h, "process"), waitsIfUnfinished, { runsOnly: "alone", mayWait: true }),
    "DQueue.takeLeased": read([], (h) => consume(h, "takeLeased"), waitsIfUnfinished, {
      runsOnly: "alone",
      mayWait: true
    })
  }
})
