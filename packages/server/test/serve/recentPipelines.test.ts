/** How long a server remembers the order of a client's calls in its memory. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { TestClock } from "effect/testing"
import { deduplicationMillis } from "../../src/protocol/calls/callId.ts"
import { aloneInPipeline, lastOfPipeline } from "../../src/serve/calls/RecentPipelines.ts"

it.effect("a pipeline is forgotten when its client never comes back, but not while it is recent or has a call", () =>
  Effect.gen(function* () {
    const call = (key: string) => aloneInPipeline(key, 1, Effect.void)
    yield* Effect.forEach(["gone", "waiting"], call)
    yield* Effect.forkChild(aloneInPipeline("waiting", 2, Effect.never), { startImmediately: true })
    yield* TestClock.adjust(deduplicationMillis)
    yield* call("recent")
    yield* TestClock.adjust(1)
    for (let i = 0; i < 1024; i++) yield* call(`new ${i}`)
    assert.deepStrictEqual(["gone", "waiting", "recent"].map(lastOfPipeline), [0, 1, 1])
  })
)
