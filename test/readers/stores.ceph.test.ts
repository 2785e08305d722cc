/** Runs `ReaderSuite` on Ceph: long read-only transactions must see one consistent version, and block no writer. */
import { Effect } from "effect"
import * as CephBackend from "@weft/backends/CephBackend"
import * as ReaderSuite from "@weft/domain/test/ReaderSuite"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"

onCeph("on Ceph", ({ fresh }) =>
  ReaderSuite.suite("small shards", {
    store: (limits) => Effect.sync(() => CephBackend.layer({ ...fresh(), limits, flushRows: 20, shardCells: 200 }))
  })
)
