/** A command on one collection reads no more if the store has many others. */
import { Array, Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DMap, DQueue, Store } from "@weft/domain"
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

const queue = DQueue.make("queue", { value: Schema.Int })

/** Lists the first five of n leased items. With `isLast`, these were leased after all others. */
const listLeased = (n: number, isLast = false) =>
  run(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      let cells = 0
      const read: typeof server.read = (request) =>
        Effect.tap(server.read(request), ({ ranges }) => Effect.sync(() => void (cells += ranges.flat().length)))
      const other = DQueue.make("other", { value: Schema.Int })
      const lease = (from: typeof queue, count: number) =>
        Effect.andThen(from.offerAll(Array.range(1, count)), Effect.replicateEffect(from.takeLeased, count))
      const store = yield* Layer.build(Store.layer(Layer.succeed(Backend, server)))
      yield* Effect.provide(Effect.andThen(lease(isLast ? other : queue, n), lease(queue, 5)), store)
      const port = yield* serve({}, Layer.succeed(Backend, { ...server, sync: undefined, read }))
      cells = 0
      const { printed } = yield* Effect.promise(() =>
        runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}` })(..."queue list queue --leased --limit 5 --json".split(" "))
      )
      expect(printed.match(/"holder"/g)).toHaveLength(5)
      return cells
    })
  )

it("weft queue list --leased reads few leases", async () =>
  expect(await listLeased(500)).toBeLessThan((await listLeased(50)) + 20))

it("weft queue list --leased finds a holder that has many older leases", async () =>
  expect(await listLeased(100, true)).toBeGreaterThan(100))
