/** Many takes in one transaction, each in a branch, as a server runs the calls of a client. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Sim from "@weft/domain/testing/Sim"
import * as Tx from "@weft/domain/Tx"
import { forClients } from "../src/internal/SpaceForClients.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

const space = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const { prefetch, prepare, take } = forClients(space)!
const numbers = Array.from({ length: 64 }, (_, n) => n)
const kindOf = (n: number) => `kind ${n % 4}`

const templatesOf = {
  "one template": () => [any, any],
  "four templates": (n: number) => [kindOf(n), any],
  "a template each": (n: number) => [kindOf(n), n],
  "two indexes": (n: number) => (n % 2 === 0 ? [kindOf(n), n] : [any, n])
}

const cases = Object.entries(templatesOf).flatMap(([name, templateOf]) =>
  (["oldest", "first"] as const).map((which) => ({ name, templateOf, which }))
)

it.each(cases)("64 takes ($which) with $name share their round trips", ({ templateOf, which }) =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    let reads = 0
    const read: typeof server.read = (request) =>
      Effect.suspend(() => {
        if ((request.keys[0] ?? request.ranges[0]?.start)?.startsWith(encodePart("tasks"))) reads++
        return server.read(request)
      })
    const writer = yield* FarStore.openProcess(server)
    const taker = yield* FarStore.openProcess(FarStore.remote({ ...server, read }))
    const templates = numbers.map<unknown>(templateOf)
    yield* taker.run(Effect.forEach(templates, prepare))
    yield* writer.run(Effect.forEach([...numbers, ...numbers], (n) => space.out([kindOf(n), n])))
    reads = 0
    const takes = Effect.forEach(templates, (template) => Tx.transact(take(template, which)))
    const taken = yield* taker.run(Tx.transact(Effect.andThen(prefetch([...templates, "no template"]), takes)))
    expect(taken.map(({ tuples }) => tuples)).toEqual(numbers.map((n) => [[kindOf(n), n]]))
    expect(reads).toBeOneOf([2, 3, 4])
  }).pipe(Effect.scoped, (program) => Sim.make({ seed: 1 }).run(program as Effect.Effect<void, unknown>))
)
