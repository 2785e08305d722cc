/**
 * Tests that optimistic inserts change no result. An insert may guess that its keys are free (`assumeNew.ts`), but
 * never inside the caller's transaction. So a random program runs twice: once with each call alone, and once with each
 * call in a transaction. Both must see the same results and errors.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { Backend } from "../../../src/backend/Backend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { AsyncReader } from "../../../src/stm/reads/AsyncReader.ts"
import * as RetryPolicy from "../../../src/stm/RetryPolicy.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"

const Account = Schema.Struct({ email: Schema.Int, tags: Schema.Array(Schema.Int), cents: Schema.Int })

const collectionsOf = (name: string) => ({
  map: DMap.indexed(name, {
    key: Schema.Int,
    value: Account,
    indexes: { email: { fields: ["email"], unique: true }, tag: { fields: ["tags"] } },
    totals: { cents: { key: Schema.Int, of: () => [0], sum: ({ cents }) => cents } }
  }),
  /** Another release, whose writes leave pending entries and duplicates. */
  withoutIndexes: DMap.make(name, { key: Schema.Int, value: Account }),
  set: DSet.make(`${name} set`, { value: Schema.Int })
})

type Call = (on: ReturnType<typeof collectionsOf>) => Effect.Effect<unknown, StoreError, Store>

const manyTags = Array.from({ length: 12 }, (_, i) => i)

/** Two large amounts overflow the total, and a few new entries with tags exceed a small `requestWrites`. */
const drawCall = (random: Prng): readonly [name: string, call: Call] => {
  const draw = () => {
    const key = random.below(6)
    const email = random.chance(0.6) ? key : random.below(8)
    const cents = random.chance(0.8) ? (key % 3 === 1 ? -(2 ** 52) : 2 ** 52) : 1
    return [key, { email, tags: random.chance(0.8) ? manyTags : [], cents }] as const
  }
  const entries = [draw(), ...Array.from({ length: random.between(1, 3) }, draw)]
  const [key, value] = entries[0]!
  const calls: Record<string, Call> = {
    set: ({ map }) => map.set(key, value),
    setMany: ({ map }) => map.setMany(entries),
    getAndSet: ({ map }) => map.getAndSet(key, value),
    getOrSet: ({ map }) => map.getOrSet(key, () => value),
    compareAndSet: ({ map }) => map.compareAndSet(key, "empty", value),
    modify: ({ map }) => map.modify(key, () => value),
    setWithoutIndexes: ({ withoutIndexes }) => withoutIndexes.set(key, { ...value, tags: [], cents: 1 }),
    remove: ({ map, set }) => Effect.all([map.remove(key), set.remove(key)]),
    add: ({ set }) => set.add(key),
    addMany: ({ set }) => set.addMany(entries.map(([each]) => each))
  }
  return random.pick([...Object.entries(calls), ["setMany", calls["setMany"]!]])
}

const outcomeOf = (call: ReturnType<Call>) =>
  Effect.match(call, {
    onSuccess: (value) => ({ value, error: undefined }),
    onFailure: ({ reason }) => ({ error: reason._tag })
  })

/** A read of an index may fail, too: the writes of the other release may have made the total overflow. */
const contents: Call = ({ map, set }) =>
  Effect.forEach(
    [map.entries(), map.size, map.by.email.keys(), map.by.tag.keys(), map.totals.cents.entries(), set.size],
    outcomeOf
  )

/**
 * Returns the backend, and a function that evicts the entries, shares and unique keys that were used from its cache.
 */
const forgetful = (inner: Backend["Service"]) => {
  const used = new Set<string>()
  const backend = Backend.of({
    ...inner,
    commit: (requests) => {
      for (const { writes } of requests) for (const write of writes) if ("key" in write) used.add(write.key)
      return inner.commit(requests)
    }
  })
  return { backend, forget: () => inner.readCache?.evict?.({ keys: [...used], ranges: [] }) }
}

/** `note` gets the name of each call that has needed more than one attempt, and the reason of its error, if it has one. */
export const checkGuesses = Effect.fnUntraced(function* (
  seed: number,
  steps: number,
  note: (call: string, error: string | undefined) => void = () => {}
) {
  const random = new Prng(seed)
  const { backend, forget } = forgetful(yield* Backend)
  const [guessing, careful] = [collectionsOf("guessing"), collectionsOf("careful")]
  yield* Effect.gen(function* () {
    const { reader, stats } = (yield* Store).engine
    const credits = AsyncReader.is(reader) ? reader.insertCredits : undefined
    for (const each of [guessing, careful]) yield* contents(each)
    for (let step = 0; step < steps; step++) {
      const [name, call] = drawCall(random)
      if (random.chance(0.8)) forget()
      // As after a run of inserts.
      for (const each of [guessing.map, guessing.set]) credits?.set(encode([each.name, true]), Infinity)
      const attempts = stats.attempts
      const found = yield* outcomeOf(Effect.provide(call(guessing), RetryPolicy.layer(Schedule.recurs(0))))
      if (stats.attempts > attempts + 1) note(name, found.error)
      const expected = yield* outcomeOf(Tx.transact(call(careful)))
      assert.deepEqual(found, expected, `${name} in step ${step}. Replay with WEFT_SEED=${seed}`)
    }
    assert.deepEqual(yield* contents(guessing), yield* contents(careful), `Replay with WEFT_SEED=${seed}`)
  }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, backend))))
})

export const guessLaw = {
  name: "guessing that a key is new changes no result or error, and never consults the Schedule",
  run: Effect.suspend(() => checkGuesses(chooseSeed(), 40))
}
