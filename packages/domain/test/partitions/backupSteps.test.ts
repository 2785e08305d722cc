/**
 * The backup and the restore of all partitions, while one partition stalls or fails at a chosen step. Near its end, a
 * backup pauses the arrival of jobs from other partitions, so that its copies are consistent. Its steps in each
 * partition: copy the data, commit the pause, confirm it by a second commit, end the copy, resume arrivals, and save
 * the file. In simulated time.
 */
import { assert, describe, expect, it } from "vitest"
import { Effect, Fiber, FileSystem, Latch, Layer, Schema, Stream } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import type { ReadRequest } from "../../src/core/commits/Commit.ts"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { fence } from "../../src/core/MoveCells.ts"
import { partitionMarker, restoreMarker } from "../../src/core/SystemKeys.ts"
import { jsonValue } from "../../src/core/values/JsonValue.ts"
import { Backup, DJobs, DRef, Tx } from "../../src/index.ts"
import { pauses } from "../../src/partitions/ArrivalPause.ts"
import { messageOf, Servers, simulate, writesTo } from "./support.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const note = DRef.make("note", { value: Schema.String, initial: "", partitionBy: "local" })

type Shards = ReturnType<Servers["partitions"]>
type Files = ReadonlyArray<ReadonlyArray<Uint8Array>>

const backUp = (of: Shards) => of["~wholeSet"].backupTo(Stream.runCollect)
const restore = (into: Shards, files: Files) =>
  into["~wholeSet"].restoreFrom((index) => Stream.fromIterable(files[index]!), { replace: true })

/** Runs a test on two partitions, whose markers a first process has written. */
const test = (body: (servers: Servers, Shards: Shards) => Effect.fn.Return<void, unknown>) => {
  const servers = new Servers()
  const Shards = servers.partitions(2)
  return simulate(
    Effect.andThen(
      Effect.provide(Effect.void, Shards.layer),
      Effect.gen(() => body(servers, Shards))
    )
  )
}

const steps = ["copy", "pause", "confirm", "end", "resume", "save"] as const
type Step = (typeof steps)[number]

/** Starts a backup that stalls before `step` in the store named `late`. `taken` lists each store's steps so far. */
const stallAt = Effect.fnUntraced(function* (servers: Servers, late: string, step: Step) {
  const taken: Record<string, Array<Step>> = { 0: [], 1: [] }
  const proceed = Latch.makeUnsafe()
  const take = (name: string, each: Step | undefined) =>
    Effect.map(name === late && each === step ? proceed.await : Effect.void, () => {
      if (each !== undefined && !taken[name]!.includes(each)) taken[name]!.push(each)
    })
  const stepOf = ({ keys, ranges: [range] }: ReadRequest) =>
    range?.start === InboxCells.all.start ? "end" : range?.start === "" && keys.length === 0 ? "copy" : undefined
  const view = servers.through((store, name) => {
    const commits: Array<Step> = ["pause", "confirm", "resume"]
    return {
      read: (request) => Effect.andThen(take(name, stepOf(request)), store.read(request)),
      commit: (requests) => Effect.andThen(take(name, commits.shift()), store.commit(requests))
    }
  })
  const set = view.partitions(2)["~wholeSet"]
  const backup = yield* Effect.forkChild(
    set.backupTo((bytes, index) => Effect.tap(Stream.runCollect(bytes), () => take(`${index}`, "save")))
  )
  yield* Effect.sleep("1 second")
  return { taken, backup, finish: Effect.andThen(proceed.open, Fiber.join(backup)) }
})

describe("a backup", () => {
  const lastSteps = [
    ["copy", "copy"],
    ["pause", "pause"],
    ["confirm", "end"],
    ["end", "end"],
    ["resume", "resume"]
  ] as const
  for (const [step, last] of lastSteps)
    it(`goes no further than "${last}" while another partition stalls before "${step}"`, () =>
      test(function* (servers) {
        for (const [late, other] of ["01", "10"]) {
          const { finish, taken } = yield* stallAt(servers, late!, step)
          assert.deepStrictEqual(taken[other!], steps.slice(0, steps.indexOf(last) + 1))
          yield* finish
          assert.deepStrictEqual(taken, { 0: [...steps], 1: [...steps] })
        }
      }))

  it("that contains an arrived job also contains the commit that sent it, even if the target pauses late", () =>
    test(function* (servers, Shards) {
      const { finish } = yield* stallAt(servers, "1", "pause")
      const send = Effect.andThen(note.set("sent"), Shards.send(jobs, { index: 1 }, 1))
      yield* Effect.provide(Tx.transact(send), Layer.provideMerge(Shards.at(0), Shards.layer))
      yield* restore(Shards, yield* finish)
      assert.strictEqual((yield* servers.in("1", jobs.counts)).waiting, 1)
      assert.strictEqual(yield* servers.in("0", note.get), "sent")
    }))

  it("copies a partition at least up to the commit that confirms the pause, even if a replica lags", () =>
    test(function* (servers) {
      const versions: Array<number> = []
      let isBehind = true
      const view = servers.through((store, name) =>
        name === "0"
          ? {}
          : {
              changes: (request) => Stream.tap(store.changes(request), () => Effect.sleep(500)),
              commit: (requests) =>
                Effect.tap(store.commit(requests), ([reply]) =>
                  Effect.sync(() => reply?._tag === "Committed" && versions.push(reply.version))
                ),
              read: (request) =>
                Effect.map(store.read(request), (reply) => {
                  if (!isBehind || request.ranges[0]?.start !== InboxCells.all.start) return reply
                  isBehind = false
                  return { ...reply, version: versions[0]! }
                })
            }
      )
      const [, summary] = yield* view.partitions(2)["~wholeSet"].backupTo((bytes) => Backup.verify(bytes))
      assert.lengthOf(versions, 3)
      assert.isAtLeast(summary!.version, versions[1]!)
    }))

  it("reuses the stores that its caller has already opened", () =>
    test(function* (servers) {
      let opened = 0
      const view = servers.through(() => {
        opened++
        return {}
      })
      const Shards = view.partitions(2)
      yield* Effect.provide(backUp(Shards), Shards.layer)
      assert.strictEqual(opened, 2)
    }))

  it("fails if its pause has expired, even if no job has arrived", () =>
    test(function* (servers) {
      const { finish } = yield* stallAt(servers, "1", "end")
      yield* Effect.sleep("10 seconds")
      assert.include(yield* messageOf(finish), "maxPause is 10000 ms")
    }))

  it("fails if a job arrives after its pause has expired, since the arrival deletes the pause", () =>
    test(function* (servers, Shards) {
      const { finish } = yield* stallAt(servers, "1", "resume")
      yield* Effect.sleep("10 seconds")
      yield* Effect.provide(Shards.send(jobs, { index: 1 }, 1), Layer.provideMerge(Shards.at(0), Shards.layer))
      assert.include(yield* messageOf(finish), "No backup was made")
    }))

  it("fails if a partition begins a new epoch after its copy has ended", () =>
    test(function* (servers) {
      const { finish } = yield* stallAt(servers, "1", "end")
      yield* servers.failOver("0")
      assert.include(yield* messageOf(finish), "No backup was made")
    }))

  it("can be interrupted while a partition that it has paused does not respond", () =>
    test(function* (servers) {
      const { backup } = yield* stallAt(servers, "1", "end")
      servers.silent.add("0")
      yield* Effect.forkChild(Fiber.interrupt(backup))
      yield* Effect.sleep("1 minute")
      const hasEnded = backup.pollUnsafe() !== undefined
      servers.silent.clear()
      assert.isTrue(hasEnded)
    }))

  it("does not bypass the fence of a move", () =>
    test(function* (servers) {
      const checked: Array<string> = []
      const fenced = { version: 1, value: jsonValue({ move: "a", mover: "a", name: "next", state: "fenced" }) }
      const view = servers.through((store) => ({
        read: (request) =>
          Effect.map(store.read(request), (reply) =>
            String(request.keys) === fence ? { ...reply, cells: [fenced] } : reply
          ),
        commit: (requests) => {
          checked.push(...requests.flatMap(({ reads }) => reads.map(({ key }) => key)))
          return store.commit(requests)
        }
      }))
      yield* backUp(view.partitions(2))
      assert.isTrue(checked.every((key) => key.startsWith(pauses.start)))
    }))

  it("restarts if its change stream has a gap, for at most three attempts", () =>
    test(function* (servers) {
      let attempts = 0
      const view = servers.through((store, name) => ({
        changes: (request) =>
          name === "1" && request.values === true && request.ranges?.[0]?.start === ""
            ? Stream.sync(() => ({ _tag: "Gap", reason: "trimmed", version: ++attempts }) as never)
            : store.changes(request)
      }))
      const done = () => Effect.void
      const file = { writeAll: done, sync: Effect.void } as never
      const files = FileSystem.layerNoop({ makeDirectory: done, remove: done, open: () => Effect.succeed(file) })
      expect(yield* messageOf(Effect.provide(view.partitions(2).backup("to"), files))).toMatchSnapshot()
      assert.strictEqual(attempts, 3)
    }))

  it("rejects a bad maxPause, a call inside a transaction, and stores in the wrong order or of another set", () =>
    test(function* (servers, Shards) {
      for (const maxPause of [0, Infinity])
        assert.include(yield* messageOf(Shards["~wholeSet"].backupTo(Stream.runCollect, { maxPause })), "maxPause must")
      const inside = Effect.exit(Tx.transact(backUp(Shards) as Effect.Effect<unknown>))
      assert.include(String(yield* servers.in("0", inside)), "A backup")
      yield* Effect.scoped(Layer.build(servers.partitions(2, (index) => `other ${index}`).layer))
      const setOf = (...names: Array<string>) => servers.partitions(2, (index) => names[index]!)
      expect(yield* messageOf(backUp(setOf("0", "other 1")))).toMatchSnapshot()
      assert.include(yield* messageOf(Effect.scoped(setOf("1", "0")["~wholeSet"].open(0))), "is partition 1")
    }))
})

describe("a restore", () => {
  it("refuses the backup of a set with more partitions", () =>
    simulate(
      Effect.gen(function* () {
        const Three = new Servers().partitions(3)
        const files = yield* Effect.provide(backUp(Three), Three.layer)
        assert.include(yield* messageOf(restore(new Servers().partitions(2), files)), "is one of 3, but there are 2")
      })
    ))

  it("can't run inside a transaction", () =>
    test(function* (servers, Shards) {
      const inside = Tx.transact(restore(Shards, yield* backUp(Shards)) as Effect.Effect<unknown>)
      assert.include(String(yield* servers.in("0", Effect.exit(inside))), "A restore")
    }))

  for (const [late, other] of ["01", "10"])
    it(`changes no data before partition ${late} is closed`, () =>
      test(function* (servers, Shards) {
        const files = yield* backUp(Shards)
        const { proceed, view } = servers.holding((request, name) => name === late && writesTo(restoreMarker, request))
        const markerOf = Backend.use(({ read }) => read({ keys: [partitionMarker], ranges: [] })).pipe(
          Effect.map(({ cells }) => cells[0]?.version),
          Effect.provide(servers.layer(other!))
        )
        const before = yield* markerOf
        const fiber = yield* Effect.forkChild(restore(view.partitions(2), files))
        yield* Effect.sleep("1 second")
        const meanwhile = yield* markerOf
        yield* Effect.andThen(proceed.open, Fiber.join(fiber))
        assert.strictEqual(meanwhile, before)
        assert.notStrictEqual(yield* markerOf, before)
      }))
})
