/**
 * A Ceph store that closes finishes its work, but does not wait for an outage to end. With `longTimeout`, a store that
 * waited for a timeout would fail its test.
 */
import { spawn } from "node:child_process"
import { once } from "node:events"
import * as path from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { expect, onTestFinished } from "vitest"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { untilTrue } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"
import { clientOf, hang, openScoped, openStore, pause, setWrites } from "./support.ts"

const longTimeout = { responseTimeout: "10 minutes" } as const

onCeph("a shutdown on Ceph", ({ address, cluster, fresh }) => {
  /** Starts `shutdownWorker.ts`, and lets daemons hang before its last call. */
  const inOutage = Effect.fnUntraced(function* (mode: string, settings: string, ...daemons: Array<string>) {
    const args = [path.join(import.meta.dirname, "shutdownWorker.ts"), `${address()}&${settings}`, mode]
    const child = spawn(process.execPath, args, { stdio: ["pipe", "pipe", "inherit"] })
    onTestFinished(() => void child.kill("SIGKILL"))
    const exit = once(child, "exit")
    let printed = ""
    child.stdout.on("data", (data) => (printed += String(data)))
    const untilPrinted = (line: string) => untilTrue(line, () => printed.includes(line))
    yield* untilPrinted("ready")
    yield* hang(cluster(), ...daemons)
    child.stdin.end("\n")
    yield* untilPrinted("begun")
    return { child, exit: Effect.promise(() => exit) }
  })

  it.live.each([
    { mode: "commit", settings: "responseTimeout=600s", daemons: ["osd.0", "mon.a"] },
    { mode: "open", settings: "responseTimeout=600s", daemons: ["osd.0"] }
  ])("SIGTERM ends a process whose call to $mode gets no response", ({ daemons, mode, settings }) =>
    Effect.gen(function* () {
      const { child, exit } = yield* inOutage(mode, settings, ...daemons)
      child.kill("SIGTERM")
      expect(yield* exit).toEqual([130, null])
    })
  )

  it.live("a worker thread can be terminated once its store has closed, even in an outage", () =>
    Effect.gen(function* () {
      const { exit } = yield* inOutage("thread", "responseTimeout=2s", "osd.0")
      expect(yield* exit).toEqual([0, null])
    })
  )

  it.live.each(["osd.0", "mon.a"])("an aborted opening does not retry while %s hangs", (daemon) =>
    Effect.gen(function* () {
      yield* hang(cluster(), daemon)
      const options = { ...fresh(), responseTimeout: "1 second", retries: 1000 } as const
      const opening = openStore(options, AbortSignal.timeout(500))
      expect(yield* Effect.promise(() => opening.catch((error) => error))).toMatchObject({ reason: { _tag: "Closed" } })
    })
  )

  it.live.each(["osd.0", "mon.a"])("an aborted opening ends before its call to the hung %s", (daemon) =>
    Effect.gen(function* () {
      const options = { ...fresh(), ...longTimeout }
      yield* openScoped(options)
      yield* hang(cluster(), daemon)
      // A pool that is not open needs a monitor.
      const further = { ...options, name: "further", ...(daemon === "mon.a" && { pool: "other" }) }
      const opening = openStore(further, AbortSignal.timeout(200))
      expect(yield* Effect.promise(() => opening.catch((error) => error))).toMatchObject({ reason: { _tag: "Closed" } })
    })
  )

  it.live("closing gives up a commit whose client the cluster has shut out", () =>
    Effect.gen(function* () {
      const store = yield* openScoped({ ...fresh(), ...longTimeout, retries: 1_000_000 })
      const { set } = clientOf(store)
      yield* set("a", "0")
      let calls = 0
      store.cluster["send"] = async () => {
        calls++
        return store.cluster["isClosed"] ? codes.closed : codes.shutDown
      }
      const commit = yield* Effect.forkChild(Effect.catchDefect(set("a", "1"), Effect.succeed))
      yield* untilTrue("a retry", () => calls > 1)
      yield* Effect.promise(() => store.close())
      expect(yield* Fiber.join(commit)).toMatchObject({ reason: { _tag: "CommitUnknown" } })
    })
  )

  it.live("closing in an outage lets a reconnection end, because an exit during it can abort the process", () =>
    Effect.gen(function* () {
      const store = yield* openScoped({ ...fresh(), responseTimeout: "2 seconds" })
      const client = store.cluster["client"]
      yield* hang(cluster(), "osd.0")
      yield* Effect.promise(() => store.cluster.delete("none"))
      let hasEnded = false
      void client["runSerially"](() => sleep(300).then(() => (hasEnded = true)))
      yield* Effect.promise(() => store.close())
      expect(hasEnded).toBe(true)
    })
  )

  it.live("closing gives up a commit whose call has timed out", () =>
    Effect.gen(function* () {
      const store = yield* openScoped({ ...fresh(), responseTimeout: "2 seconds", retries: 1000 })
      const { set } = clientOf(store)
      yield* set("a", "0")
      yield* hang(cluster(), "osd.0")
      const commit = yield* Effect.forkChild(Effect.catchDefect(set("a", "1"), Effect.succeed))
      yield* untilTrue("a call", () => store.cluster["calls"]["calls"].size > 0)
      yield* Effect.promise(() => store.close())
      expect(yield* Fiber.join(commit)).toMatchObject({ reason: { _tag: "CommitUnknown" } })
    })
  )

  it.live("closing waits for a slow commit, and for a slow flush", () =>
    Effect.gen(function* () {
      const options = { ...fresh(), ...longTimeout, flushRows: 1 }
      const store = yield* openScoped(options)
      const flush = yield* pause(store, "write", () => true)
      const { commit } = clientOf(store)
      yield* commit(setWrites(0, 1))
      yield* flush.begun
      const { resume } = yield* hang(cluster(), "osd.0")
      const slow = yield* Effect.forkChild(commit(setWrites(1, 2)), { startImmediately: true })
      const closed = store.close()
      yield* Effect.sleep(500)
      yield* Effect.andThen(resume, flush.end)
      yield* Effect.promise(() => closed)
      expect((yield* Fiber.join(slow))._tag).toBe("Committed")
      expect((yield* openScoped(options)).localState.head.flushedTo).toBeGreaterThan(0)
    })
  )
})
