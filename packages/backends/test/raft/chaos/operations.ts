/** What clients ask a node to do with its store, and how the node does it. */
import { Effect, Option, Schema } from "effect"
import * as DCounter from "@weft/domain/DCounter"
import * as DMap from "@weft/domain/DMap"
import * as DQueue from "@weft/domain/DQueue"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { CounterInput, QueueInput, RegisterInput, Value } from "@weft/raft/testing/Linearizability"

/** A step of a transaction: reads a list, or appends to it. */
export type ListStep =
  | { readonly f: "list"; readonly key: string }
  | { readonly f: "append"; readonly key: string; readonly value: number }

/** The responses to inputs are those of the checker's models. */
export type Operation =
  | { readonly kind: "register"; readonly name: string; readonly input: RegisterInput }
  | { readonly kind: "counter"; readonly name: string; readonly input: CounterInput }
  | { readonly kind: "queue"; readonly name: string; readonly input: QueueInput }
  | { readonly kind: "transaction"; readonly steps: ReadonlyArray<ListStep> }

export type Done =
  | { readonly _tag: "Done"; readonly output: Value }
  /** The lists that a transaction has read, in order. */
  | { readonly _tag: "Lists"; readonly lists: ReadonlyArray<ReadonlyArray<number>> }

type Result<A> = Effect.Effect<A, StoreError, Store>

const registers = DMap.make("registers", { key: Schema.String, value: Schema.Json })
const lists = DMap.make("lists", { key: Schema.String, value: Schema.Array(Schema.Int) })

const swap = Tx.fn("swap")(function* (name: string, from: Value, to: Value) {
  if (Option.getOrNull(yield* registers.get(name)) !== from) return false
  yield* registers.set(name, to)
  return true
})

const runSteps = Tx.fn("transaction")(function* (steps: ReadonlyArray<ListStep>) {
  const read: Array<ReadonlyArray<number>> = []
  for (const step of steps) {
    const list = Option.getOrElse(yield* lists.get(step.key), (): ReadonlyArray<number> => [])
    if (step.f === "list") read.push(list)
    else yield* lists.set(step.key, [...list, step.value])
  }
  return read
})

const onRegister = (name: string, input: RegisterInput): Result<Value> => {
  if (input.op === "read") return Effect.map(registers.get(name), Option.getOrNull)
  return input.op === "write" ? Effect.as(registers.set(name, input.value), null) : swap(name, input.from, input.to)
}

const onCounter = (name: string, input: CounterInput): Result<Value> => {
  const counter = DCounter.make(name)
  return input.op === "read" ? counter.get : counter.addAndGet(input.amount)
}

const onQueue = (name: string, input: QueueInput): Result<Value> => {
  const queue = DQueue.make(name, { value: Schema.Json })
  return input.op === "offer" ? Effect.as(queue.offer(input.value), true) : Effect.map(queue.poll, Option.getOrNull)
}

const done = (output: Value): Done => ({ _tag: "Done", output })

export const perform = (operation: Operation): Result<Done> => {
  switch (operation.kind) {
    case "register":
      return Effect.map(onRegister(operation.name, operation.input), done)
    case "counter":
      return Effect.map(onCounter(operation.name, operation.input), done)
    case "queue":
      return Effect.map(onQueue(operation.name, operation.input), done)
    case "transaction":
      return Effect.map(runSteps(operation.steps), (lists) => ({ _tag: "Lists", lists }))
  }
}
