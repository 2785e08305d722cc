/**
 * Runs a node of a cluster with a queue for each sample. For the message "pass", it puts each sample into its queue and
 * takes it out again. For any other, it checks whether the queues are empty. It replies with the samples that went
 * wrong.
 */
import { isDeepStrictEqual } from "node:util"
import { Effect, Exit, Logger, Option, Record, Redacted, Schema } from "effect"
import * as MemoryLogStorage from "@weft/raft/MemoryLogStorage"
import * as Objects from "@weft/raft/Objects"
import * as Replicated from "@weft/raft/Replicated"
import * as TcpTransport from "@weft/raft/TcpTransport"
import { type Sample, unions } from "./unions.ts"

const id = process.argv[2]!
const members = JSON.parse(process.argv[3]!) as Record<string, string>

const Paid = Schema.Struct({ type: Schema.Literal("paid"), cents: Schema.Int })
const samples: Record<string, Sample> = {
  ...Record.mapKeys(unions, (name) => name.replaceAll(" ", "-")),
  // The value has a known tag, but matches only the second member.
  fallback: { schema: Schema.Union([Paid, Schema.Json]), value: { type: "paid", amount: "1.50" } }
}

const program = Effect.gen(function* () {
  const { objects } = yield* Replicated.make({
    id,
    members,
    transport: yield* TcpTransport.make({ listen: members[id]!, password: Redacted.make("the same on all nodes") }),
    storage: MemoryLogStorage.layer(new MemoryLogStorage.MemoryDisk()),
    tickInterval: 200,
    leaderWaitTimeout: 120_000,
    objects: Record.map(samples, ({ schema }) => Objects.queue(schema))
  })
  const passes = (name: string) => {
    const [queue, { value }] = [objects[name]!, samples[name]!]
    const taken = Effect.exit(Effect.andThen(queue.put(value), queue.get()))
    return Effect.map(taken, (exit) => Exit.isSuccess(exit) && isDeepStrictEqual(exit.value, Option.some(value)))
  }
  const isEmpty = (name: string) => Effect.map(objects[name]!.read(), ({ size }) => size === 0)
  for (;;) {
    const message = yield* Effect.callback<unknown>((resume) => {
      process.once("message", (message) => resume(Effect.succeed(message)))
    })
    const holds = message === "pass" ? passes : isEmpty
    process.send!(yield* Effect.filter(Object.keys(samples), (name) => Effect.map(holds(name), (isRight) => !isRight)))
  }
})

await Effect.runPromise(program.pipe(Effect.scoped, Effect.provide(Logger.layer([]))))
