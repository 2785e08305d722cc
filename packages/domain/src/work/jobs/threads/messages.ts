/**
 * The messages between a worker and the threads that run its handlers (`JobThreads.ts`). All of them are JSON, so a
 * thread may also be a child process.
 */
import * as Schema from "effect/Schema"
import * as Description from "../../../data/collections/base/Description.ts"
import * as JsonCodec from "../../../data/schema/json/JsonCodec.ts"
import type { Decision } from "../../../data/leases/Decided.ts"

/** A thread runs one job at a time. It gets a `Reply` for each of its calls. */
export type ToThread =
  | {
      readonly _tag: "Run"
      readonly queue: string
      readonly id: string
      readonly idempotencyKey: string
      readonly name: string | undefined
      readonly attempts: number
      readonly scheduledMillis: number | undefined
      readonly value: unknown
    }
  | { readonly _tag: "Reply"; readonly call: number; readonly value?: unknown; readonly error?: unknown }

/** A method of `Run` that a handler has called. `Attempt` asks for what the retry schedule needs (`decisions.ts`). */
export type Call =
  | { readonly _tag: "Progress"; readonly progress: Schema.Json }
  | { readonly _tag: "Postpone"; readonly delayMillis: number }
  | { readonly _tag: "SaveCheckpoint"; readonly checkpoint: unknown }
  | { readonly _tag: "Checkpoint" | "Check" | "Attempt" }

/** How a handler has ended. `error` is there if it matches the queue's `error` Schema. */
export type Outcome =
  | { readonly _tag: "Succeeded"; readonly result: unknown }
  | {
      readonly _tag: "Failed"
      readonly error?: unknown
      readonly name: string
      readonly message: string
      /** The whole `Cause` as text, with the stacks of the thread. */
      readonly cause: string
      readonly decided: { readonly decision: Decision; readonly run: string } | undefined
    }

export type FromThread = Outcome | (Call & { readonly call: number })

/** Converts a value to JSON and back. */
export type Json = Schema.Codec<any, unknown>

/** Returns the codecs of a queue's values, results, errors and checkpoints. Throws if `queue` was not made by `DJobs.make`. */
export const codecsOf = (queue: object) => {
  const description = Description.of(queue)
  if (description?.kind !== "DJobs") throw new TypeError("JobThreads needs a queue created by `DJobs.make`")
  const { checkpoint = Schema.Any, error = Schema.Never, result, value } = description
  // The casts drop the services that a Schema may need. They come from the context of the handler.
  const json = (schema: Schema.Constraint) => JsonCodec.of(schema) as unknown as Json
  return { value: json(value!), result: result && json(result), error: json(error), checkpoint: json(checkpoint) }
}
