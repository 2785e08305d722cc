/** The Ceph store applies each acknowledged commit exactly once while daemons die or hang under load. */
import { setTimeout as sleep } from "node:timers/promises"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import * as CephBackend from "../../src/CephBackend.ts"
import { underTrouble } from "../redis/transfers.ts"
import { onCeph } from "../services/onCeph.ts"

const rounds = isFullScale ? 5 : 1

onCeph(
  "a Ceph cluster with failing daemons",
  ({ cluster, fresh }) => {
    it.live("a store in a pool with three replicas reports its durability as 'quorum'", () =>
      Effect.scoped(
        Effect.map(CephBackend.make(fresh()), ({ capabilities }) =>
          assert.strictEqual(capabilities.durability, "quorum")
        )
      )
    )

    it.live(
      "the monitor, then an osd, are killed and started again under 16 workers: every acknowledged commit is there, once",
      () => {
        const trouble = Effect.promise(async () => {
          for (let i = 0; i < rounds; i++) {
            // In this order librados can miss that the osd is back, until the store connects again.
            for (const name of ["mon.a", `osd.${i % 3}`]) {
              await cluster().stop(name)
              await sleep(1000)
              cluster().start(name)
              await cluster().up(3)
            }
          }
        })
        return underTrouble({ ceph: fresh() }, () => trouble)
      },
      1_800_000
    )

    it.live(
      "all osds are paused for longer than the time limits under 16 workers: outcomes are resolved, each counted once",
      () => {
        const osds = ["osd.0", "osd.1", "osd.2"]
        const trouble = Effect.promise(async () => {
          for (let i = 0; i < rounds; i++) {
            await Promise.all(osds.map((osd) => cluster().pause(osd)))
            await sleep(4500)
            for (const osd of osds) cluster().resume(osd)
            await sleep(500)
          }
        })
        return underTrouble({ ceph: { ...fresh(), responseTimeout: "1 second", retries: 1 } }, () => trouble)
      },
      1_800_000
    )
  },
  { store: "bluestore", osds: 3 }
)
