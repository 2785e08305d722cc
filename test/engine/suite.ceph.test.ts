/** Runs the shared tests of the transaction engine on Ceph. */
import { suiteCluster } from "../../packages/backends/test/services/ceph.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { suite } from "./suite.ts"

onCeph("the engine", ({ address }) => suite("on Ceph", address), suiteCluster)
