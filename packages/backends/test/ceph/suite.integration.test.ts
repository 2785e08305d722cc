/**
 * Runs the conformance suite (`BackendSuite`) on the Ceph store, with small limits so that its log is truncated. With
 * the default limits, only the group (theme) "old commits" runs, unless `WEFT_SCALE=full` is set.
 */
import { afterAll, beforeAll } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { BackendSuite } from "@weft/domain/testing"
import { isFullScale } from "@weft/domain/testing/scale"
import * as CephBackend from "../../src/CephBackend.ts"
import { type CephCluster, startCeph, suiteCluster, withoutCeph } from "../services/ceph.ts"
import { describeUnless } from "../services/describeUnless.ts"
import { raiseEpoch } from "../raiseEpoch.ts"

const without = withoutCeph()

describeUnless(without, "on Ceph", () => {
  let cluster: CephCluster
  let names = 0
  beforeAll(async () => void (cluster = await startCeph(suiteCluster)))
  afterAll(() => cluster?.remove())

  const makeLocation = (limits?: CephBackend.Options["limits"]) => {
    const options = { ...cluster.options(`suite ${++names}`), limits, flushRows: 5, shardCells: 8 }
    const layer = () => Layer.fresh(CephBackend.layer(options))
    return {
      layer: layer(),
      reopen: layer(),
      newEpoch: Layer.unwrap(Effect.as(Effect.scoped(Effect.flatMap(CephBackend.make(options), raiseEpoch)), layer()))
    }
  }

  BackendSuite.suite("ceph, small limits", { methods: ["effect"], layer: () => makeLocation(BackendSuite.smallLimits) })
  BackendSuite.suite("ceph", {
    methods: ["effect"],
    themes: isFullScale ? undefined : ["old commits"],
    layer: () => makeLocation()
  })
})
