/** The limits of a tuple space are checked when it is made. */
import { assert, it } from "@effect/vitest"
import { Schema } from "effect"
import * as LocalTupleSpace from "../src/LocalTupleSpace.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"

const tuple = Schema.Tuple([Schema.String])

it("make throws a RangeError if a limit is NaN", () => {
  for (const make of [LocalTupleSpace.make, StoreTupleSpace.make]) {
    for (const limit of ["maxDeliveries", "maxWaiters", "maxTuples", "listenerBuffer"]) {
      assert.throws(
        () => make("jobs", { tuple, [limit]: Number.NaN }),
        RangeError,
        new RegExp(`^${limit} .*must be a whole number`)
      )
      make("jobs", { tuple, [limit]: 7 })
    }
  }
})
