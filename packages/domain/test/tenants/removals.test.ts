/**
 * Tests that `remove` of a tenant finishes even if its caller dies. It leaves a job in the directory, which any process
 * can run. The simulated processes are from `Fleet.ts`.
 */
import { Effect, Fiber, Layer, Option } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { Directory } from "../../src/tenants/Directory.ts"
import { keysIn, mails, tickets } from "../support/tenantSuite.ts"
import { directory as directoryName, type Fleet, type Process, Shared, simulate } from "./Fleet.ts"

const directory = new Directory("Tenants", Shared)

const fill = ({ create, use }: Process) =>
  Effect.andThen(create("a"), use("a", tickets.setMany(Array.from({ length: 300 }, (_, i) => [`${i}`, "x"] as const))))

const stateIn = (fleet: Fleet) =>
  Effect.all([directory.entryOf("a"), directory.removals.get("a")]).pipe(
    Effect.map(([entry, job]) => ({ state: entry?.state, hasJob: Option.isSome(job) })),
    Effect.provide(Shared.layer(Layer.succeed(Backend, fleet.server(directoryName))))
  )

const expectRemovedSoon = Effect.fnUntraced(function* (fleet: Fleet) {
  yield* Effect.sleep("40 seconds")
  expect(yield* stateIn(fleet)).toEqual({ state: "removed", hasJob: false })
  expect(yield* keysIn(Layer.succeed(Backend, fleet.server("a")))).toEqual([])
})

/** Returns the fiber of a removal, just after its first commit. */
const beginRemoval = Effect.fnUntraced(function* (fleet: Fleet, { run, Orgs }: Process) {
  const fiber = yield* Effect.forkDetach(run(Orgs.remove("a")))
  while ((yield* stateIn(fleet)).state === "ready") yield* Effect.sleep(1)
  return fiber
})

const test = (name: string, body: Parameters<typeof simulate>[0]) => it(name, () => simulate(body))

test("a job that runs in a tenant can remove that tenant", (fleet) =>
  Effect.gen(function* () {
    const farewells = mails.worker((name) => process.run(process.Orgs.remove(name)))
    const process: Process = yield* fleet.start({
      layer: () => Layer.effectDiscard(Effect.forkScoped(farewells)),
      idleTimeToLive: "1 minute"
    })
    yield* Effect.all([fill(process), process.use("a", mails.add("a")), expectRemovedSoon(fleet)])
    expect(fleet.logs).toEqual(["The tenant was removed, so its work in this process has stopped"])
  }))

for (const millis of [0, 4, 12])
  test(`a process without workers finishes a removal that is killed after ${millis} ms`, (fleet) =>
    Effect.gen(function* () {
      const first = yield* fleet.start()
      yield* Effect.all([fill(first), beginRemoval(fleet, first), Effect.sleep(millis), first.kill])
      expect(yield* stateIn(fleet)).toEqual({ state: "removing", hasJob: true })
      yield* Effect.andThen(fleet.start(), expectRemovedSoon(fleet))
    }))

test("a removal outlasts an outage of the tenant's store", (fleet) =>
  Effect.gen(function* () {
    const process = yield* fleet.start()
    yield* Effect.all([fill(process), beginRemoval(fleet, process)])
    fleet.down.add("a")
    yield* Effect.sleep("45 seconds")
    fleet.down.clear()
    yield* expectRemovedSoon(fleet)
  }))

for (const millis of [29_995, 30_005, 30_020])
  test(`remove succeeds if its caller pauses ${millis} ms, and races with the removal job`, (fleet) =>
    Effect.gen(function* () {
      const [slow] = yield* Effect.all([fleet.start(), fleet.start()])
      const removal = yield* Effect.andThen(fill(slow), beginRemoval(fleet, slow))
      yield* Effect.all([Effect.sleep(12), slow.pause(millis), Fiber.join(removal), expectRemovedSoon(fleet)])
    }))

test("a removal that succeeds leaves no job", (fleet) =>
  Effect.gen(function* () {
    const { create, run, Orgs } = yield* fleet.start()
    yield* Effect.all([create("a"), run(Orgs.remove("a"))])
    expect(yield* stateIn(fleet)).toEqual({ state: "removed", hasJob: false })
  }))

test("a removal job does nothing if the tenant is not being removed", (fleet) =>
  Effect.gen(function* () {
    const { create, run } = yield* fleet.start()
    yield* Effect.all([create("a"), run(directory.removals.add("a", { id: "a" })), Effect.sleep("5 seconds")])
    expect(yield* stateIn(fleet)).toEqual({ state: "ready", hasJob: false })
  }))
