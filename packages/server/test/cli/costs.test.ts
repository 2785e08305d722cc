/** A command on one collection reads no more if the store has many others. */
import { Array, Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreTupleSpace } from "@weft/tuplespace"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

const tasks = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.Int]) })
const mails = DJobs.make("mails", { value: Schema.Int })

/** Returns how many cells of ranges a command reads, beside n collections and n paused groups. */
const cellsOf = (command: string, n: number) =>
  run(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      let cells = 0
      const read: typeof server.read = (request) =>
        Effect.tap(server.read(request), ({ ranges }) => Effect.sync(() => void (cells += ranges.flat().length)))
      const fill = Effect.forEach(Array.makeBy(n, String), (name) =>
        Effect.andThen(DMap.make(name, { key: Schema.Int, value: Schema.Int }).set(0, 0), mails.group(name).pause)
      )
      yield* Effect.provide(Effect.andThen(fill, tasks.out([1])), Store.layer(Layer.succeed(Backend, server)))
      const port = yield* serve({}, Layer.succeed(Backend, { ...server, sync: undefined, read }))
      cells = 0
      const result = yield* Effect.promise(() =>
        runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}` })(...command.split(" "))
      )
      expect(result).toMatchObject({ exitCode: 0 })
      return cells
    })
  )

it.each(["tuple out tasks 2", "tuple take tasks _", "tuple read tasks _", "job groups mails --limit 3"])(
  "weft %s",
  async (command) => expect(await cellsOf(command, 100)).toBeLessThan((await cellsOf(command, 10)) + 20)
)
