/** `sharedLogReads`: change streams that begin together share one read of the log (single-flight). */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Exit, Fiber, Queue, Stream } from "effect"
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as ChangeReader from "../../src/internal/shared/ChangeReader.ts"
import { sharedLogReads } from "../../src/internal/shared/sharedLogReads.ts"

it.effect("streams that begin together read the log once per start version, and get only their own commits", () =>
  Effect.gen(function* () {
    const keys = ["a", "b", "c", "d"].map((name) => encode([name]))
    const log = [...keys, ...keys].map((key, i): CommitRecord => ({
      _tag: "Commit",
      version: i + 1,
      id: { client: "", sequence: i },
      atMillis: 0,
      changes: [{ key }]
    }))
    const asked: Array<number> = []
    const changes = yield* ChangeReader.make({
      readLog: (from, interests) =>
        Effect.sync(() => {
          asked.push(from)
          const isAsked = ({ changes }: CommitRecord) => interests.some(({ channel }) => channel === changes[0]!.key)
          return { version: log.length, logStart: 0, upTo: log.length, records: log.slice(from).filter(isAsked) }
        }),
      listen: () => Effect.succeed(() => Effect.void),
      isTransient: () => false
    })
    const firstVersions = (start: string, i: number) =>
      changes({ from: i < 3 ? 0 : 4, ranges: [{ start, end: prefixEnd(start) }], values: false }).pipe(
        Stream.filter((change) => change._tag === "Commit"),
        Stream.map(({ version }) => version),
        Stream.take(i < 3 ? 2 : 1),
        Stream.runCollect
      )
    const seen = yield* Effect.forEach(keys, firstVersions, { concurrency: "unbounded" })
    assert.deepStrictEqual(seen, [[1, 5], [2, 6], [3, 7], [8]])
    assert.sameMembers(asked, [0, 4])
  })
)

/** `start` forks a caller. `nextCall` returns the next read that was sent, and the test completes its `page`. */
const setUp = Effect.gen(function* () {
  const calls = yield* Queue.unbounded<{
    interests: ReadonlyArray<string>
    page: Deferred.Deferred<number, StoreError>
  }>()
  const read = sharedLogReads((_, interests: ReadonlyArray<string>) => {
    const page = Deferred.makeUnsafe<number, StoreError>()
    return Effect.andThen(Queue.offer(calls, { interests, page }), Deferred.await(page))
  })
  const start = (interest: string) => Effect.forkChild(read(0, [interest]), { startImmediately: true })
  return { start, nextCall: Queue.take(calls) }
})

it.effect("a caller does not join a read that is already in flight", () =>
  Effect.gen(function* () {
    const { nextCall, start } = yield* setUp
    yield* start("a")
    const first = yield* nextCall
    const late = yield* start("b")
    yield* Deferred.succeed(first.page, 1)
    yield* Effect.forkChild(Effect.flatMap(nextCall, ({ page }) => Deferred.succeed(page, 2)))
    assert.strictEqual(yield* Fiber.join(late), 2)
  })
)

it.effect.each(["before it is sent", "in flight"])(
  "the other callers get a result if the first caller of a read is interrupted %s",
  (when) =>
    Effect.gen(function* () {
      const { nextCall, start } = yield* setUp
      const [first, second] = [yield* start("a"), yield* start("b")]
      if (when === "in flight") assert.deepStrictEqual((yield* nextCall).interests, ["a", "b"])
      yield* Fiber.interrupt(first)
      yield* Effect.forkChild(
        Effect.flatMap(nextCall, ({ interests, page }) => Deferred.succeed(page, interests.length))
      )
      assert.strictEqual(yield* Fiber.join(second), 1)
    })
)

it.effect("all callers get the error of their shared read", () =>
  Effect.gen(function* () {
    const { nextCall, start } = yield* setUp
    const [callers, error] = [[yield* start("a"), yield* start("b")], unavailable("The store is away")]
    yield* Deferred.fail((yield* nextCall).page, error)
    assert.deepStrictEqual(yield* Fiber.awaitAll(callers), [Exit.fail(error), Exit.fail(error)])
  })
)
