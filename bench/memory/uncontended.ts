/** One fiber gets and sets one cell per transaction, on the store in memory. */
import type { Workload } from "../lib.ts"
import { effectTx, five, plainStm } from "../support/peers.ts"
import { getSet } from "./ours.ts"

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "get and set of a number",
    unit: "perSecond",
    ours: getSet("number"),
    peer: effectTx(0, (n) => n + 1),
    limit: plainStm
  },
  {
    name: "get and set of a struct of five fields",
    unit: "perSecond",
    ours: getSet("struct"),
    peer: effectTx(five, (value) => ({ ...value, id: value.id + 1 }))
  }
]
