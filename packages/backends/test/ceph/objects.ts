/** Reads and replaces the objects of a store in Ceph, as another tool would. */
import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { assert } from "@effect/vitest"
import { Duration, Effect } from "effect"
import type * as CephBackend from "../../src/CephBackend.ts"
import { Cluster, locking, type QueryResult } from "../../src/internal/ceph/Cluster.ts"
import { HeadObject } from "../../src/internal/ceph/Head.ts"
import { decodeHead } from "../../src/internal/ceph/headCodec.ts"
import { notifiedObject } from "../../src/internal/ceph/LogReader.ts"
import { headName } from "../../src/internal/ceph/omapKeys.ts"
import type { CephCluster } from "../services/ceph.ts"
import { until } from "../services/kit.ts"

/** A connection to the objects of a store. */
export const objects = ({
  client = "admin",
  key,
  monitors,
  name,
  pool,
  responseTimeout = "30 seconds"
}: CephBackend.Options) =>
  Effect.acquireRelease(
    Effect.promise(() =>
      Cluster.connect({
        storeLabel: "a test",
        client,
        key,
        monitors,
        pool,
        namespace: `weft/${name}`,
        responseTimeoutSeconds: Duration.toSeconds(responseTimeout)
      })
    ),
    (cluster) => Effect.promise(() => cluster.close())
  )

/** Waits until a store has a watcher that is not `old`, and returns its address. */
export const watcherOf = (cluster: CephCluster, pool: string, name: string, old?: string) =>
  Effect.promise(() =>
    until("a watcher", async () => {
      const args = ["-c", cluster.conf, "-p", pool, "-N", `weft/${name}`, "listwatchers", notifiedObject]
      const { stdout } = await promisify(execFile)("rados", args)
      return stdout.match(/(?<=watcher=)\S+/g)?.find((address) => address !== old)
    })
  )

export type Entries = QueryResult["entries"]

export const copyOfHead = Effect.fnUntraced(function* (raw: Cluster) {
  const found = yield* Effect.promise(() => raw.read(HeadObject.object, [{ after: "", max: 1000 }], locking.wait))
  assert.ok(typeof found !== "number")
  return found[0]!.entries
})

export const restoreHead = (raw: Cluster, put: Entries) =>
  Effect.promise(async () => {
    // In one write, because a process that finds no head would create one.
    const found = await raw.read(HeadObject.object, [{ after: "", max: 1000 }], locking.wait)
    const names = typeof found === "number" ? [] : found[0]!.entries.map(([name]) => name)
    const remove = names.filter((name) => !put.some(([kept]) => kept === name))
    const nextGuard = decodeHead(put.find(([name]) => name === headName)![1]).tag
    await raw.write(HeadObject.object, { create: true, expect: [], put, remove, nextGuard })
  })
