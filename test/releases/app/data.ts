/** The collections without workers, and the functions. */
import { Effect, Option } from "effect"
import { Duplicate, Handles } from "./api.ts"
import { type Feature, has, taskOf } from "./Feature.ts"
import { sampleOf } from "./samples.ts"

const userOf = (batch: string) => ({ email: `${batch}@example.org`, visits: 2 })

export const data: Feature = {
  write: Effect.fnUntraced(function* (batch) {
    const { bytes, counter, doc, labels, list, map, news, ref, set, users } = yield* Handles
    const sample = sampleOf(batch)
    yield* ref.set(Option.some(sample))
    const number = yield* counter.addAndGet(1)
    yield* map.set([batch, -1], sample)
    yield* labels.set(batch, { batch })
    yield* users.set(batch, userOf(batch))
    yield* set.add(batch)
    yield* list.append(sample)
    yield* doc.at(batch).set({ task: taskOf(batch, "doc") })
    yield* bytes.write(number - 1, Uint8Array.of(number))
    yield* news.publish(sample)
  }),
  check: Effect.fnUntraced(function* (batches) {
    const { bytes, counter, doc, labels, list, map, news, ref, set, users } = yield* Handles
    const samples = batches.map(sampleOf)
    yield* has(ref.get, Option.some(samples.at(-1)))
    yield* has(counter.get, batches.length)
    yield* has(map.size, batches.length)
    yield* has(users.totals.visits.get(2), { count: batches.length, sum: 2 * batches.length })
    yield* has(set.values(), batches.toSorted())
    yield* has(list.values(), samples)
    yield* has(doc.get, Object.fromEntries(batches.map((batch) => [batch, { task: taskOf(batch, "doc") }])))
    yield* has(
      bytes.read(),
      Uint8Array.from(batches, (_, i) => i + 1)
    )
    yield* has(news.values({ limit: 100 }), samples)
    for (const batch of batches) {
      yield* has(map.get([batch, -1]), Option.some(sampleOf(batch)))
      yield* has(labels.get(batch), Option.some({ batch }))
      yield* has(users.by.email.get(userOf(batch).email), Option.some([batch, userOf(batch)]))
    }
    const refusal = yield* Effect.flip(users.set("twin", userOf(batches.at(-1)!)))
    yield* has(Effect.succeed(refusal.reason._tag), "NotUnique")
  })
}

export const functions: Feature = {
  write: (batch) => Handles.use(({ order }) => has(order({ batch, sample: sampleOf(batch) }), sampleOf(batch))),
  check: Effect.fnUntraced(function* (batches) {
    const { order, orderOf } = yield* Handles
    const batch = batches.at(-1)!
    yield* has(orderOf({ batch }), Option.some(sampleOf(batch)))
    const refusal = yield* Effect.flip(order({ batch, sample: sampleOf("another") }))
    yield* has(Effect.succeed(refusal instanceof Duplicate ? refusal.first : refusal), sampleOf(batch))
  })
}
