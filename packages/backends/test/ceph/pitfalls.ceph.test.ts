/**
 * Pitfalls of Ceph that would break a naive store, on a real cluster. Most tests first show Ceph's behavior, and then
 * that the store keeps its guarantees despite it.
 */
import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { setTimeout as sleep } from "node:timers/promises"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import * as Versions from "@weft/domain/core/commits/Version"
import * as CephBackend from "../../src/CephBackend.ts"
import * as Limits from "@weft/domain/core/commits/Limits"
import { isFullScale } from "@weft/domain/testing/scale"
import { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { locking } from "../../src/internal/ceph/Cluster.ts"
import { HeadObject } from "../../src/internal/ceph/Head.ts"
import { decodeHead, randomTag } from "../../src/internal/ceph/headCodec.ts"
import { headName } from "../../src/internal/ceph/omapKeys.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { defaultLimits } from "../../src/internal/ceph/defaultLimits.ts"
import { Client, nextChange } from "../redis/support.ts"
import { until } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"
import { value } from "../file/support.ts"
import { raiseEpoch } from "../raiseEpoch.ts"
import { copyOfHead, type Entries, objects, restoreHead } from "./objects.ts"

const open = (options: CephBackend.Options) => Effect.map(CephBackend.make(options), (store) => new Client(store))

const empty = new Uint8Array()

onCeph("pitfalls of Ceph", ({ cluster, fresh }) => {
  it.live("a write that timed out takes effect later: the commit is unknown, and its outcome matches the data", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        const client = yield* open(options)
        // These two clients time out after a second, so a busy machine needs several tries.
        const raw = yield* objects({ ...options, responseTimeout: "1 second" })
        const shortTimeout = yield* Effect.retry(open({ ...options, responseTimeout: "1 second", retries: 0 }), {
          times: 30
        })
        const base = yield* Effect.retry(shortTimeout.version, { times: 30 })
        const resume = Effect.sync(() => cluster().resume("osd.0"))
        yield* Effect.addFinalizer(() => resume)
        yield* Effect.promise(() => cluster().pause("osd.0"))
        const write = raw.write("late", { create: true, expect: [], put: [["x", empty]] })
        const request = shortTimeout.request(base, [{ _tag: "Set", key: "a", value: value("late") }])
        const error = yield* Effect.flip(shortTimeout.store.commit([request]))
        assert.strictEqual(error.reason._tag, "CommitUnknown")
        assert.strictEqual(yield* Effect.promise(() => write), -110)
        yield* resume
        const look = async () =>
          typeof (await raw.read("late", [{ names: ["x"] }], locking.wait)) === "number" ? undefined : true
        yield* Effect.promise(() => until("the object that was written after the error", look))
        const outcome = yield* client.store.outcome(request.id!)
        assert.strictEqual(yield* client.get("a"), outcome._tag === "Committed" ? "late" : undefined)
        assert.notStrictEqual(outcome._tag, "Forgotten")
      })
    )
  )

  it.live("the store begins a new epoch if its head object was rolled back to an older copy", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        const raw = yield* objects(options)
        const client = yield* open(options)
        yield* client.set("kept", "1")
        const copy = yield* copyOfHead(raw)
        yield* client.set("a", "lost")
        const lost: Version = yield* client.version
        yield* restoreHead(raw, copy)
        // A process that knows nothing of the lost commit writes the same cell, at the same version.
        const newcomer = yield* open(options)
        yield* newcomer.set("a", "new")
        assert.strictEqual(yield* newcomer.version, lost)
        const read = { reads: [{ key: "a", version: lost }] }
        const [stale] = yield* client.store.commit([client.request(lost, [{ _tag: "Delete", key: "a" }], read)])
        assert.strictEqual(stale!._tag, "TooOld")
        assert.deepStrictEqual([yield* client.get("a"), yield* client.get("kept")], ["new", "1"])
        const now = yield* client.version
        assert.isAbove(Versions.epochOf(now), Versions.epochOf(lost))
        assert.deepStrictEqual(yield* nextChange(client, lost), { _tag: "Gap", from: lost, to: now, reason: "epoch" })
      })
    )
  )

  it.live("objects that were not restored to one point in time make opening fail instead of hang", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = { ...fresh(), flushRows: 1 }
        const raw = yield* objects(options)
        const client = yield* open(options)
        const isFlushed = (entries: Entries) =>
          decodeHead(entries.find(([name]) => name === headName)![1]).flushedTo > 0
        const setAndCopy = Effect.andThen(client.set("a", "1"), copyOfHead(raw))
        const copy = yield* Effect.repeat(setAndCopy, { until: isFlushed })
        for (let i = 0; i < 20; i++) yield* client.set("a", `${i}`)
        yield* restoreHead(raw, copy)
        const error = yield* Effect.flip(open(options))
        assert.include(error.message, "newer than its log")
      })
    )
  )

  it.live("a store whose head object was deleted begins a new epoch", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        const raw = yield* objects(options)
        const client = yield* open(options)
        yield* client.set("a", "1")
        const before = yield* client.version
        yield* Effect.promise(() => raw.delete(HeadObject.object))
        assert.isUndefined(yield* client.get("a"))
        assert.isAbove(yield* client.version, before)
        assert.strictEqual((yield* client.set("a", "2"))._tag, "Committed")
        // A commit notices it, too, without a read before it.
        const base = yield* client.version
        yield* Effect.promise(() => raw.delete(HeadObject.object))
        const write: Write = { _tag: "Set", key: "a", value: value("3") }
        assert.strictEqual((yield* client.store.commit([client.request(base, [write])]))[0]!._tag, "TooOld")
        assert.strictEqual((yield* client.set("a", "3"))._tag, "Committed")
      })
    )
  )

  it.live("raiseEpoch succeeds although a dead process holds the writer lease", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        const client = yield* open(options)
        yield* client.set("a", "1")
        const before = yield* client.version
        const dead = new HeadObject(yield* objects(options), "a test", 0)
        yield* Effect.promise(() => dead.lease.take(() => Promise.resolve()))
        assert.isTrue(dead.lease.isOurs)
        yield* Effect.scoped(Effect.flatMap(CephBackend.make(options), raiseEpoch))
        assert.isAbove(Versions.epochOf(yield* client.version), Versions.epochOf(before))
        assert.strictEqual((yield* client.set("a", "2"))._tag, "Committed")
      })
    )
  )

  it.live("a current or former holder of the writer lease can't overwrite a commit that it has not seen", () =>
    Effect.scoped(
      Effect.gen(function* () {
        for (const hasEnded of [false, true]) {
          const options = fresh()
          const client = yield* open(options)
          const head = new HeadObject(yield* objects(options), "a test", 0)
          const known = (yield* Effect.promise(() => head.readAfter(0, locking.wait)))!.head
          yield* client.set("a", "1")
          yield* Effect.promise(() => head.lease.take(() => Promise.resolve()))
          assert.isTrue(head.lease.isOurs)
          if (hasEnded) {
            head.lease.endSoon()
            yield* Effect.promise(() => sleep(100))
          }
          const next = { ...known, seq: known.seq + 1, tag: randomTag() }
          assert.strictEqual(yield* Effect.promise(() => head.append(known, next, empty)), codes.canceled)
          // The lease was not released, so others end it.
          yield* client.set("b", "2")
          assert.deepStrictEqual([yield* client.get("a"), yield* client.get("b")], ["1", "2"])
        }
      })
    )
  )

  it.live("Ceph truncates the start name of a read at a zero byte, but keys with zero bytes are read in order", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        const raw = yield* objects(options)
        const names = ["k\0a", "k\0b"]
        yield* Effect.promise(() =>
          raw.write("o", { create: true, expect: [], put: names.map((name) => [name, empty]) })
        )
        const after = yield* Effect.promise(() => raw.read("o", [{ after: "k\0a", max: 9 }], locking.wait))
        assert.ok(typeof after !== "number")
        assert.strictEqual(after[0]!.entries.length, 2, "the read began at k")

        const many = Array.from({ length: 40 }, (_, i) => `k\0c${i + 10}`)
        const keys = [
          "k",
          "k\0",
          "k\0\0",
          "k\0\u0001",
          "k\0a",
          "k\0b",
          ...many,
          "k\u0001",
          "k\u0001\0",
          "k\u0002",
          "k\xff"
        ]
        // Every commit is flushed, and each few cells are an object of their own.
        const settings = { ...options, flushRows: 1, shardCells: 30 }
        yield* Effect.scoped(
          Effect.gen(function* () {
            const client = yield* open(settings)
            for (const key of keys.toReversed()) yield* client.set(key, "1")
            for (let i = 0; i < 20; i++) yield* client.set("z", `${i}`)
          })
        )
        const { store } = yield* open(settings)
        const last = yield* store.read({ keys: [], ranges: [{ start: many.at(-1)!, end: "l", limit: 1 }] })
        assert.strictEqual(last.ranges[0]![0]!.key, many.at(-1))
        for (let i = 0; i < keys.length; i++) {
          const { ranges } = yield* store.read({ keys: [], ranges: [{ start: keys[i]!, end: "k\xff\xff" }] })
          assert.deepStrictEqual(
            ranges[0]!.map(({ key }) => key),
            keys.slice(i)
          )
        }
      })
    )
  )

  it.live("a process does not see its own commit before the response, although an osd shows the write earlier", () =>
    Effect.promise(async () => {
      const limits = Limits.make(defaultLimits)
      const store = await CephStore.open({ ...fresh(), limits })
      const { committer, logReader, localState } = store
      for (let sequence = 1; sequence <= 300; sequence++) {
        const before = localState.version
        const writes = [{ _tag: "Set" as const, key: "a", value: value(`${sequence}`) }]
        const id = { client: "one", sequence }
        let hasResponded = false
        committer.submit(
          [{ id, resolvedBelow: sequence, base: before, atMillis: 0, reads: [], ranges: [], writes }],
          () => (hasResponded = true)
        )
        while (!hasResponded) {
          await logReader.catchUp()
          assert.ok(hasResponded || localState.version === before, "a read has shown a commit that was not answered")
        }
      }
      await store.close()
    })
  )

  it.live("an osd refuses large writes: a batch is split, and a request that is too large gets LimitExceeded", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = fresh()
        if (isFullScale) {
          const raw = yield* objects({ ...options, responseTimeout: "20 seconds" })
          const put = [["x", new Uint8Array(91 * 1024 * 1024)]] as const
          assert.strictEqual(yield* Effect.promise(() => raw.write("o", { create: true, expect: [], put })), -90)
        }
        const client = yield* open({ ...options, maxWriteBytes: 100_000 })
        const base = yield* client.version
        const large = value("x".repeat(6000))
        const set = (key: string): Write => ({ _tag: "Set", key, value: large })
        const batch = Array.from({ length: 5 }, (_, i) =>
          client.request(
            base,
            [1, 2, 3, 4].map((n) => set(`k${i}-${n}`))
          )
        )
        // This request depends on the first request of the batch, which goes into an earlier write.
        const next = client.request(base, [{ _tag: "Delete", key: "k0-1" }], {
          reads: [{ key: "k0-1", version: 0, after: 0 }]
        })
        const reading = yield* Effect.forkChild(Effect.forever(client.get("k0-1")))
        const replies = yield* client.store.commit([...batch, next])
        yield* Fiber.interrupt(reading)
        assert.deepStrictEqual(
          replies.map((reply) => reply._tag === "Committed" && reply.version - base),
          Array.from({ length: 6 }, (_, i) => i + 1)
        )
        const removeAll = client.request(base + 6, [{ _tag: "DeleteRange", start: "k", end: "l" }])
        const after = client.request(base + 6, [{ _tag: "Set", key: "z", value: value("1") }])
        const [refused, done] = yield* client.store.commit([removeAll, after])
        assert.ok(refused!._tag === "Refused" && refused!.reason === "LimitExceeded")
        assert.strictEqual(done!._tag, "Committed")
        assert.strictEqual(yield* client.get("z"), "1")
        assert.strictEqual((yield* client.store.outcome(removeAll.id!))._tag, "Rejected")
        assert.strictEqual((yield* client.get("k4-4"))?.length, 6000)
      })
    )
  )

  it.live("a wrong key looks like a monitor that is down: the error names both. A missing pool is reported", () =>
    Effect.gen(function* () {
      const refusal = (options: CephBackend.Options) =>
        Effect.map(Effect.flip(Effect.scoped(open(options))), ({ message }) => message)
      const options = fresh()
      assert.match(yield* refusal({ ...options, pool: "nowhere" }), /^Unavailable: The pool .*"nowhere" does not exist/)
      const key = `${options.key.slice(0, 20)}AAAA${options.key.slice(24)}`
      assert.match(
        yield* refusal({ ...options, key, responseTimeout: "1 second" }),
        /^Unavailable: .*"client\..*\bname\b.*\bkey\b.*mon "allow r"/
      )
    })
  )
})

it("if koffi or librados is missing, the error says how to install it", async () => {
  const script = (before: string) => `
    import { registerHooks } from "node:module"
    ${before}
    const { load } = await import(${JSON.stringify(new URL("../../src/internal/ceph/librados.ts", import.meta.url).href)})
    await load().catch((error) => console.log(error.message))`
  const run = async (before: string) => {
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", script(before)], {
      cwd: import.meta.dirname
    })
    return stdout
  }
  const noPackage = `registerHooks({ resolve: (name, context, next) => next(name === "koffi" ? "no-such-package" : name, context) })`
  assert.match(await run(noPackage), /needs the package koffi\. Nothing was opened\. Run: npm install koffi/)
  const noLibrary = `await import("koffi"); Object.defineProperty(process, "platform", { value: "darwin" })`
  assert.match(await run(noLibrary), /needs the library librados.*Run: apt-get install librados2/)
})
