/** How tuple spaces react when their store loses commits. */
import { describe } from "@effect/vitest"
import { Effect, Schema } from "effect"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as HistorySuite from "@weft/domain/test/HistorySuite"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"

const space = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.Literal("task")]) })

const leasedTuple: HistorySuite.Holder = {
  add: space.out(["task"]),
  hold: (work) => Effect.scoped(Effect.flatMap(space.takeLeased(["task"]), ({ done }) => Effect.tap(work, done)))
}

describe("after a store has lost commits or been restored", () =>
  HistorySuite.holderSuite("leased tuple", leasedTuple, { layer: () => MemoryBackend.layer() }))
