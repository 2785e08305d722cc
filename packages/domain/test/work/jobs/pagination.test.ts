/** Pages of `list` and `childrenOf` are bounded in bytes, and together have every job once. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs, Store } from "../../../src/index.ts"
import { maxPageBytes } from "../../../src/stm/operations/pagesByBytes.ts"
import { isFullScale } from "../../../testing/scale.ts"

const jobs = DJobs.make("jobs", { value: Schema.String, result: Schema.String })
const others = DJobs.make("others", { value: Schema.String })
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)
const large = "x".repeat(maxPageBytes / 16)

/** Runs a test on a store that counts the bytes of its largest response. */
const run = <E>(test: (responses: { maxBytes: number }) => Effect.Effect<void, E, Store>) => {
  const server = MemoryBackend.make()
  const responses = { maxBytes: 0 }
  const read: typeof server.read = (request) =>
    Effect.map(server.read(request), (reply) => {
      const cells = [...reply.cells, ...reply.ranges.flat().map(({ cell }) => cell)]
      const bytes = cells.reduce((sum, cell) => sum + (cell?.value.size ?? 0), 0)
      responses.maxBytes = Math.max(responses.maxBytes, bytes)
      return reply
    })
  const store = Store.layer(Layer.succeed(Backend, { ...server, sync: undefined, read }))
  return Effect.runPromise(Effect.provide(test(responses), store))
}

/** Reads pages as the guide says. */
const pagesOf = Effect.fnUntraced(function* <A, E>(next: (after?: A) => Effect.Effect<ReadonlyArray<A>, E, Store>) {
  const pages: Array<ReadonlyArray<A>> = []
  for (let page = yield* next(); page.length > 0; page = yield* next(page.at(-1))) pages.push(page)
  return pages
})

it("large values and large results shorten the pages of `list`", () =>
  run(
    Effect.fnUntraced(function* (responses) {
      const ids = (yield* jobs.addMany(upTo(40).map(() => ({ value: large })))).map(({ id }) => id)
      const list = (state: DJobs.State) =>
        pagesOf((after?: DJobs.Job<string, string>) => jobs.list(state, { after, limit: 10_000 }))
      const waiting = yield* list("waiting")
      expect(waiting.map(({ length }) => length)).toEqual([16, 16, 8])
      expect(waiting.flat().map(({ id }) => id)).toEqual(ids)
      yield* Effect.replicateEffect(jobs.process(Effect.succeed), 40)
      const completed = yield* list("completed")
      expect(completed.map(({ length }) => length)).toEqual([8, 8, 8, 8, 8])
      expect(responses.maxBytes).toBeLessThan(1.1 * maxPageBytes)
    })
  ))

it("`childrenOf` returns all children of its queue in their order, or pages of them", () =>
  run(
    Effect.fnUntraced(function* (responses) {
      // Every third child is in another queue, and of the rest every fourth stays pending.
      const children = yield* Effect.forEach(upTo(90), (n) => {
        const queue = n % 3 === 0 ? others : jobs
        return Effect.map(queue.add("", { delay: n % 4 === 0 ? "1 day" : 0 }), queue.ref)
      })
      const parent = others.ref(yield* others.add("", { children }))
      while ((yield* jobs.counts).waiting > 0) yield* jobs.process(() => Effect.succeed(large))
      const expected = children.flatMap(({ id }, n) =>
        n % 3 === 0 ? [] : [[id, n, n % 4 === 0 ? "pending" : "completed"]]
      )
      const shown = (all: ReadonlyArray<DJobs.Child>) => all.map(({ id, index, state }) => [id, index, state])
      expect(shown(yield* jobs.childrenOf(parent))).toEqual(expected)
      for (const [limit, lengths] of [
        [100, [21, 21, 18]],
        [15, [15, 15, 15, 15]]
      ] as const) {
        const pages = yield* pagesOf((after?: DJobs.Child) => jobs.childrenOf(parent, { after, limit }))
        expect([pages.map(({ length }) => length), shown(pages.flat())]).toEqual([lengths, expected])
      }
      expect(responses.maxBytes).toBeLessThan(1.1 * maxPageBytes)
    })
  ))

// This needs 72 MiB of results, and seconds of CPU time.
it.runIf(isFullScale)("`childrenOf` without a page fails if the children are too large, and never returns a part", () =>
  run(
    Effect.fnUntraced(function* () {
      const children = (yield* jobs.addMany(upTo(9).map(() => ({ value: "" })))).map(({ id }) => jobs.ref(id))
      const parent = others.ref(yield* others.add("", { children }))
      yield* Effect.replicateEffect(
        jobs.process(() => Effect.succeed("x".repeat(2 * maxPageBytes))),
        9
      )
      expect((yield* Effect.flip(jobs.childrenOf(parent))).reason).toMatchObject({ limit: "maxChildrenBytes" })
      expect(yield* jobs.childrenOf(parent, {})).toHaveLength(1)
    })
  )
)
