/** The engine's tests of transactions on a Redis server, on a Ceph cluster, and on Raft clusters in this process. */
import { Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { onRaft, type OnRaft } from "../../packages/backends/test/services/onRaft.ts"
import { txSuite } from "../../packages/domain/test/transaction/txSuite.ts"

const suite = (name: string, address: () => string, open: OnRaft["open"] = Backends.layer): void =>
  txSuite({ name, layer: () => Layer.fresh(Store.layer(open(address()))) })

onRedis("the engine", ({ address }) => suite("on Redis", address))
onCeph("the engine", ({ address }) => suite("on Ceph", address))
onRaft("the engine", ({ address, open }) => suite("on Raft", address, open))
