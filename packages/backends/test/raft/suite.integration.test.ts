/**
 * Runs the conformance suite on the Raft store: on one and on three nodes, with logs in memory and on a disk. Opening a
 * log on a disk takes long, so by default only the groups of tests (`themes`) that depend on the disk run there.
 * `WEFT_SCALE=full`: everything.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll } from "@effect/vitest"
import { BackendSuite } from "@weft/domain/testing"
import { isFullScale } from "@weft/domain/testing/scale"
import * as raft from "./support.ts"

const limits = BackendSuite.smallLimits
const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-raft-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

BackendSuite.suite("raft, one node in memory", { methods: ["effect"], layer: () => raft.layer({ nodes: 1 }) })
// After a change of the leader, a forgotten client rightly gets `CommitUnknown`, which the laws don't expect.
BackendSuite.suite("raft, three nodes in memory, small limits", {
  methods: ["effect"],
  layer: () => raft.layer({ nodes: 3, limits }, raft.steady)
})

// Reads are local here, so these tests pass only if each commit waits for all nodes.
BackendSuite.suite("raft, three nodes in memory, acknowledged by all", {
  methods: ["effect"],
  themes: isFullScale ? undefined : ["reads"],
  layer: () => raft.layer({ nodes: 3, limits, consistency: "all" })
})

for (const nodes of [1, 3] as const) {
  BackendSuite.suite(`raft, ${nodes === 1 ? "one node" : "three nodes"} on disk`, {
    methods: ["effect"],
    themes: isFullScale ? undefined : ["epochs", "durability"],
    layer: () => {
      const location = { nodes, limits, directory: fs.mkdtempSync(path.join(directory, "log-")) }
      return { layer: raft.layer(location), reopen: raft.layer(location), newEpoch: raft.newEpoch(location) }
    }
  })
}
