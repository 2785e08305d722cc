/**
 * Random commands of all ready-made objects on two replicas, without a cluster. One of them is restored from a snapshot
 * again and again. Both must give the same responses, byte by byte, and have the same state.
 */
import { assert, describe, it } from "@effect/vitest"
import { Arbitrary, Effect, Schema } from "effect"
import { nextRandom, makeRandom } from "../../src/core/Random.ts"
import * as Locks from "../../src/Locks.ts"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { commandCodecs } from "../../src/replicated/Definition.ts"
import { encodeNotice } from "../../src/replicated/Notice.ts"
import { encodeCommands, nameOf, ObjectsMachine } from "../../src/replicated/ObjectsMachine.ts"
import { encodeChunks } from "../../src/replicated/snapshots.ts"
import { seed } from "../support/seed.ts"
import { isFullScale } from "../support/scale.ts"

const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/raft/test/replicated/objectsMachine.test.ts`
const commandCount = isFullScale ? 200_000 : 5000

/** Few values, so that commands often touch the same elements. */
const Small = Schema.Literals([1, 2, 3, 4, 5, 6, 7, 8])
const definitions = {
  counter: Objects.counter,
  list: Objects.list(Small),
  dict: Objects.dict(Small, Schema.String),
  set: Objects.set(Schema.Struct({ small: Small })),
  queue: Objects.queue(Small, { maxSize: 5 }),
  sorted: Objects.priorityQueue(Small, { maxSize: 50 }),
  locks: Locks.table
}

/** Encoded payloads for each command. */
const samples = Effect.forEach(Object.entries(definitions), ([object, { commands }]) =>
  Effect.forEach(Object.entries(commands), ([command, schemas]) => {
    const { payload } = commandCodecs(schemas)
    const arbitrary = Arbitrary.schema("payload" in schemas ? schemas.payload : Schema.Undefined)
    return Effect.map(Arbitrary.sampleEffect(arbitrary, { count: 100, seed }), (values) => ({
      name: Buffer.from(nameOf(object, command)),
      payloads: values.map(payload.encode)
    }))
  })
).pipe(Effect.map((all) => all.flat()))

const restored = (chunks: Iterable<Uint8Array>): ObjectsMachine => {
  const machine = new ObjectsMachine(definitions, { id: "a" })
  const restore = machine.restoreChunks()
  for (const chunk of chunks) restore.add(chunk)
  restore.finish()
  return machine
}

describe("replicas of objects", () => {
  it("with inChunks refuse an initial state whose elements a restore would duplicate", () => {
    const begin = (initial: ReadonlyArray<number>, empty?: ReadonlyArray<number>) => {
      const add = (before: ReadonlyArray<number>, more: ReadonlyArray<number>) => [...before, ...more]
      const state = Replicated.inChunks(Schema.Int, add, empty)
      return Replicated.define({ state, initial, commands: {}, apply: {} }).start()
    }
    assert.deepStrictEqual(begin([]).state, [])
    assert.throws(() => begin([1]), "is not empty")
    const object = begin([1], [])
    const restore = object.restore()
    for (const chunk of object.snapshot()) restore.add(chunk)
    restore.finish()
    assert.deepStrictEqual(object.state, [1])
  })

  it.effect("stay equal when one of them is restored from snapshots", () =>
    Effect.gen(function* () {
      const commands = yield* samples
      const random = makeRandom(seed)
      const pick = <A>(items: ReadonlyArray<A>): A => items[Math.floor(nextRandom(random) * items.length)]!
      const context = { index: 1, term: 1, version: 0 }
      const steady = new ObjectsMachine(definitions, { id: "a" })
      let other = new ObjectsMachine(definitions, { id: "a" })
      const adoption = encodeNotice({ _tag: "Adopt", revision: 0, members: [], declaration: steady.agreement.own })
      for (const machine of [steady, other]) machine.apply(adoption, context)
      for (let at = 0; at < commandCount; at++) {
        if (at % 50 === 0) other = restored(pick([steady, other]).snapshot())
        const { name, payloads } = pick(commands)
        const entry = encodeCommands([{ name, payload: pick(payloads) }], at, at)
        const [one, two] = [steady, other].map((machine) => Buffer.from(machine.apply(entry, context)))
        if (!one!.equals(two!)) assert.deepStrictEqual(two, one, `command ${at}, ${name.toString()}. ${replay}`)
      }
      const [one, two] = [steady, other].map((machine) => Buffer.concat([...machine.snapshot()]))
      assert.isTrue(one!.equals(two!), replay)
    })
  )

  it("have snapshots in short chunks, so that a node can do other work in between", () => {
    const lengths = [...Array<number>(5000).fill(1), ...Array<number>(3000).fill(1000)]
    const taken: Array<ReadonlyArray<number>> = []
    const encode = (chunk: ReadonlyArray<number>) => {
      taken.push(chunk)
      return new Uint8Array(chunk.reduce((sum, length) => sum + length, 1))
    }
    const bytes = [...encodeChunks(lengths, encode)].map((chunk) => chunk.length)
    assert.deepStrictEqual(taken.flat(), lengths)
    assert.isAtMost(Math.max(...taken.map((chunk) => chunk.length)), 1024)
    // The length of the next elements is not known, so the first chunks with long ones are too long.
    assert.isAtMost(bytes.filter((length) => length > 110_000).length, 2)
  })
})
