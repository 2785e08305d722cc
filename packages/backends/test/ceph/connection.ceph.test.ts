/**
 * The connection to a Ceph cluster: the lifetime of buffers that librados reads, timeouts, watches, and reconnecting
 * after a blocklisting.
 */
import { execFile } from "node:child_process"
import { setTimeout as sleep } from "node:timers/promises"
import { promisify } from "node:util"
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { toCounter } from "@weft/domain/core/values/Value"
import * as CephBackend from "../../src/CephBackend.ts"
import { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { Cluster, locking } from "../../src/internal/ceph/Cluster.ts"
import { notifiedObject } from "../../src/internal/ceph/LogReader.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { Client, nextChange } from "../redis/support.ts"
import { until } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"
import { clientOf, openScoped, setWrites } from "./support.ts"

onCeph("a connection to Ceph", ({ cluster, fresh }) => {
  it("the key buffers of a write are not garbage-collected before librados has copied them", async () => {
    setFlagsFromString("--expose-gc")
    const collect: () => void = runInNewContext("gc")
    const options = { ...fresh(), storeLabel: "a test", client: "admin", namespace: "", responseTimeoutSeconds: 60 }
    const [objects, closed] = await Promise.all([Cluster.connect(options), Cluster.connect(options)])
    const one = Buffer.from("1")
    // Warms up the JIT, because only optimized code drops its references to buffers early.
    await closed.close()
    for (let i = 0; i < 20_000; i++) {
      await closed.write("o", {
        expect: [],
        put: [
          [`a${i}`, one],
          [`b${i}`, one]
        ]
      })
    }
    const names = Array.from({ length: 1000 }, (_, i) => `name ${String(i).padStart(30, "0")}`)
    const put = names.map((name): [string, Uint8Array] => [name, one])
    // Values are read last. This getter frees all memory that is unreferenced by then, and overwrites it.
    Object.defineProperty(put.at(-1), 1, {
      get: () => {
        collect()
        // Another thread frees the memory. The next collection waits for it.
        collect()
        return Array.from({ length: 1000 }, () => Buffer.alloc(8192, "x"))[0]!.subarray(0, 1)
      }
    })
    assert.strictEqual(await objects.write("o", { create: true, expect: [], put }), 0)
    const found = await objects.read("o", [{ names }], locking.wait)
    assert.ok(typeof found !== "number")
    assert.deepStrictEqual(
      found[0]!.entries.map(([name]) => name),
      names
    )
    await objects.close()
  })

  it.live("a commit whose writes time out checks for a full pool only twice, as monitors may hang, too", () =>
    Effect.gen(function* () {
      const store = yield* openScoped({ ...fresh(), retries: 3 })
      const calls: Array<string> = []
      const isFull = store.cluster.isFull.bind(store.cluster)
      // As if a replica hung: the primary osd still answers reads.
      store.cluster.write = async () => {
        calls.push("write")
        return codes.timedOut
      }
      store.cluster.isFull = () => {
        calls.push("ask")
        return isFull()
      }
      yield* Effect.exit(clientOf(store).commit(setWrites(0, 1)))
      assert.deepStrictEqual(calls, ["write", "ask", "write", "write", "write", "ask"])
    })
  )

  it("a client whose calls time out reconnects, because librados can miss that an osd is back", async () => {
    const options = { ...fresh(), storeLabel: "a test", client: "admin", namespace: "", responseTimeoutSeconds: 1 }
    const objects = await Cluster.connect(options)
    const write = () => objects.write(notifiedObject, { create: true, expect: [], put: [] })
    await write()
    let isLost = false
    const watch = () =>
      objects.watch(
        notifiedObject,
        () => {},
        () => (isLost = true)
      )
    await until("a watch", async () => ((await watch()) === 0 ? true : undefined))
    await cluster().pause("osd.0")
    try {
      // The client reconnects after the second timeout.
      assert.deepStrictEqual([await write(), await write()], [codes.timedOut, codes.timedOut])
    } finally {
      cluster().resume("osd.0")
    }
    await until("a new connection", async () => (isLost ? true : undefined))
    await until("a response", async () => ((await write()) === 0 ? true : undefined))
    await objects.close()
  })

  it("a change stream that was interrupted before it waits does not keep reading", async () => {
    const store = await CephStore.open({ ...fresh(), limits: Limits.make() })
    const { cluster, logReader, localState } = store
    let reads = 0
    const read = cluster.read.bind(cluster)
    cluster.read = (...query) => {
      reads++
      return read(...query)
    }
    assert.throws(() => void logReader.waitForChange(localState.version, AbortSignal.abort()))
    await sleep(700)
    assert.strictEqual(reads, 0)
    await store.close()
  })

  it("a closed store does not watch for changes again", async () => {
    const store = await CephStore.open({ ...fresh(), limits: Limits.make() })
    const { cluster, logReader, localState } = store
    const watch = cluster.watch.bind(cluster)
    let watches = 0
    const lost = new Promise<() => void>((resolve) => {
      cluster.watch = (object, onNotified, onWatchLost) => {
        resolve(onWatchLost)
        return ++watches === 1 ? watch(object, onNotified, onWatchLost) : Promise.resolve(0)
      }
    })
    void logReader.waitForChange(localState.version, new AbortController().signal)
    const onWatchLost = await lost
    onWatchLost()
    await store.close()
    await sleep(300)
    assert.strictEqual(watches, 1)
  })

  it.live("a blocklisted client reconnects: every commit counts once, and the change stream continues", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        const client = new Client(yield* CephBackend.make(options))
        const add: Write = { _tag: "Add", key: "sum", delta: 1 }
        const watcher = async () => {
          const args = [
            "-c",
            cluster().conf,
            "-p",
            options.pool,
            "-N",
            `weft/${options.name}`,
            "listwatchers",
            notifiedObject
          ]
          const { stdout } = await promisify(execFile)("rados", args)
          return /watcher=(\S+)/.exec(stdout)?.[1]
        }
        const before = yield* Effect.forkChild(nextChange(client, yield* client.version))
        const addr = yield* Effect.promise(() => until("a watcher", watcher))
        yield* Effect.promise(() => cluster().ask({ prefix: "osd blocklist", blocklistop: "add", addr }))
        let count = 0
        for (let again: string | undefined = addr; again === undefined || again === addr; count++) {
          assert.strictEqual((yield* client.commit(add))._tag, "Committed")
          again = yield* Effect.promise(watcher)
          if (again === addr) yield* Effect.sleep(20)
        }
        assert.strictEqual((yield* Fiber.join(before))._tag, "Commit")
        const next = yield* Effect.forkChild(nextChange(client, yield* client.version))
        yield* client.commit(add)
        assert.strictEqual((yield* Fiber.join(next))._tag, "Commit")
        const { cells } = yield* client.store.read({ keys: ["sum"], ranges: [] })
        assert.strictEqual(toCounter(cells[0]!.value), count + 1)
      })
    )
  )
})
