/** 64 fibers increment one cell, with a yield between get and set, so that the others can interfere. */
import type { Workload } from "../lib.ts"
import { contended } from "./ours.ts"
import { txRefContended } from "../support/peers.ts"

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "64 fibers, one cell, a yield inside",
    unit: "perSecond",
    ours: contended("one"),
    peer: txRefContended("one"),
    limit: txRefContended("own"),
    floor: 5,
    bounds: [
      { of: "attempts", max: 1.2 },
      { of: "fairness", min: 0.5 }
    ]
  },
  {
    name: "64 fibers, a cell each, a yield inside",
    unit: "perSecond",
    ours: contended("own"),
    peer: txRefContended("own"),
    bounds: [{ of: "attempts", max: 1.01 }]
  }
]
