/** `ChangeReader` loses no commit when reads of the log overlap. The test decides when each read gets its response. */
import { assert, it } from "@effect/vitest"
import { Effect, Queue, Stream } from "effect"
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as ChangeReader from "../../src/internal/shared/ChangeReader.ts"

const [mails, users] = [encode(["mails"]), encode(["users"])]

it.effect("a new stream gets a commit that an earlier, slow read of the log has filtered out", () =>
  Effect.gen(function* () {
    const log: Array<CommitRecord> = []
    const commit = (key: string) => {
      const version = log.length + 1
      log.push({ _tag: "Commit", version, id: { client: "", sequence: version }, atMillis: 0, changes: [{ key }] })
    }
    /** Each element answers one call, with the log as it is then. */
    const calls = yield* Queue.unbounded<() => void>()
    let wake = () => {}
    const changes = yield* ChangeReader.make({
      readLog: (from, interests) =>
        Effect.callback((resume) => {
          const isAsked = ({ changes }: CommitRecord) => interests.some(({ channel }) => channel === changes[0]!.key)
          const page = () => ({ version: log.length, upTo: log.length, records: log.slice(from).filter(isAsked) })
          Queue.offerUnsafe(calls, () => resume(Effect.succeed({ ...page(), logStart: 0 })))
        }),
      listen: (listener) =>
        Effect.sync(() => {
          wake = listener.wake
          return () => Effect.void
        }),
      isTransient: () => false
    })
    const respondToNext = Effect.map(Queue.take(calls), (respond) => respond())
    const follow = (start: string) =>
      changes({ from: 0, ranges: [{ start, end: prefixEnd(start) }], values: false }).pipe(
        Stream.filter((change) => change._tag !== "Progress"),
        Stream.toQueue({ capacity: "unbounded" }),
        Effect.tap(respondToNext)
      )

    yield* follow(mails)
    wake()
    const respondToSlowRead = yield* Queue.take(calls)
    const ofUsers = yield* follow(users)
    commit(users)
    respondToSlowRead()
    commit(users)
    wake()
    yield* Effect.forkScoped(Effect.forever(respondToNext))
    assert.include(yield* Queue.take(ofUsers), { version: 1 })
    assert.include(yield* Queue.take(ofUsers), { version: 2 })
  })
)
