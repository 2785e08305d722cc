/** The spaces of the suite of tuple spaces, for each set of limits that its tests use. */
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { predicates, tuple } from "@weft/tuplespace/test/tuples/suiteSpace"
import type { Limits } from "@weft/tuplespace/test/tuples/testHelpers"

const allLimits: ReadonlyArray<Limits> = [
  {},
  { maxDeliveries: 3, redeliverAfter: 0 },
  { maxTuples: 2, redeliverAfter: 3_600_000 },
  { redeliverAfter: 50 },
  { maxDeliveries: 1 },
  { maxWaiters: 3 },
  { maxTuples: 2 },
  { maxTuples: 20 },
  { maxTuples: 1, maxDeliveries: 1 }
]

export const nameOf = (
  which: "space" | "other",
  { maxDeliveries, maxTuples, maxWaiters, redeliverAfter }: Limits
): string => [which, maxDeliveries, maxTuples, maxWaiters, redeliverAfter].join("-")

export const spaces = Object.fromEntries(
  allLimits.flatMap((limits) =>
    [nameOf("space", limits), nameOf("other", limits)].map((name) => [
      name,
      StoreTupleSpace.make(name, { tuple, predicates, ...limits })
    ])
  )
)
