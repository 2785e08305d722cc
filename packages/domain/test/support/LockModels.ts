/**
 * Small scenarios in which a model checker visits every possible state of the lock protocol (`npm run model`). Clients
 * lock paths, and a lock covers everything below its path. The scenarios are pairs of requests with all faults, three
 * concurrent clients, upgrades, downgrades, nested requests and semaphores.
 */
import type { Use } from "../../src/core/locks/FenceRules.ts"
import type { Demand } from "../../src/core/locks/TicketsAhead.ts"
import type { Model } from "./internal/ModelChecker.ts"
import { model } from "./lockModel/lockModel.ts"
import { semaphoreModel } from "./lockModel/semaphoreModel.ts"
import { type Action, type Faults, type Request, describeRequest, type State } from "./lockModel/state.ts"

export type { Action, Faults, Request, State, Scenario } from "./lockModel/state.ts"

/** Models that are reported together. */
export interface Group {
  readonly name: string
  /** Tree locks and semaphores have different states. */
  readonly models: ReadonlyArray<Model<any>>
}

/** Eight requests on a root, its child and its grandchild. */
export const chain: ReadonlyArray<Request> = [
  { read: ["/"] },
  { write: ["/"] },
  { read: ["/a"] },
  { write: ["/a"] },
  { read: ["/a/b"] },
  { write: ["/a/b"] },
  { read: ["/"], write: ["/a/b"] },
  { read: ["/a"], write: ["/a/b"] }
]

/** Eight requests on a root and two children. */
export const siblings: ReadonlyArray<Request> = [
  { read: ["/"] },
  { write: ["/"] },
  { read: ["/a"] },
  { write: ["/a"] },
  { read: ["/b"] },
  { write: ["/b"] },
  { read: ["/"], write: ["/a"] },
  { read: ["/a"], write: ["/b"] }
]

const take = (request: Request): Action => ({ act: "take", request })
const upgrade = (request: Request): Action => ({ act: "upgrade", request })
const downgrade = (request: Request): Action => ({ act: "downgrade", request })
const write = (node: string): Action => ({ act: "write", node })
const useOutside = (node: string, how: Use): Action => ({ act: "use", node, use: how })
const release: Action = { act: "release" }

type Script = ReadonlyArray<Action>

const scenario = (name: string, scripts: ReadonlyArray<Script>, faults: Faults): Model<State> =>
  model({ name, scripts, faults })

/** Takes the lock, shows its token to an outside resource, writes data, and releases the lock. */
const useLock = (request: Request): ReadonlyArray<Action> => {
  const [written] = request.write ?? []
  const [read] = request.read ?? []
  const inside = written === undefined ? [useOutside(read!, "read")] : [useOutside(written, "write"), write(written)]
  return [take(request), ...inside, release]
}

/** All multisets of a size. */
const multisets = <A>(from: ReadonlyArray<A>, size: number): ReadonlyArray<ReadonlyArray<A>> =>
  size === 0 ? [[]] : from.flatMap((first, i) => multisets(from.slice(i), size - 1).map((rest) => [first, ...rest]))

/** Two clients, all 36 pairs of eight requests. */
export const pairs = (requests: ReadonlyArray<Request>, faults: Faults): ReadonlyArray<Model<State>> =>
  multisets(requests, 2).map((pair) => scenario(pair.map(describeRequest).join(" | "), pair.map(useLock), faults))

/** Three clients, all 120 multisets of eight requests. */
export const triples = (requests: ReadonlyArray<Request>, faults: Faults): ReadonlyArray<Model<State>> =>
  multisets(requests, 3).map((three) =>
    scenario(
      three.map(describeRequest).join(" | "),
      three.map((request) => [take(request), release]),
      faults
    )
  )

const readA: Request = { read: ["/a"] }
const writeA: Request = { write: ["/a"] }
const readB: Request = { read: ["/b"] }
const writeB: Request = { write: ["/b"] }

const upgrader = [take(readA), upgrade(writeA), useOutside("/a", "write"), write("/a"), release]
const reader = [take(readA), useOutside("/a", "read"), release]
const writer = [take(writeA), useOutside("/a", "write"), write("/a"), release]
const downgrader = [take(writeA), write("/a"), downgrade(readA), useOutside("/a", "read"), release]
const downgraderToChild = [
  take(writeA),
  write("/a"),
  downgrade({ read: ["/a/b"] }),
  useOutside("/a/b", "read"),
  release
]
const readAWriteB = { read: ["/a"], write: ["/b"] }

/** Upgrades and downgrades of two clients. */
export const upgradesOfTwo = (faults: Faults): ReadonlyArray<Model<State>> => {
  const scenarioOf = (name: string, ...scripts: ReadonlyArray<Script>) => scenario(name, scripts, faults)
  return [
    scenarioOf("one upgrader, one writer", upgrader, writer),
    scenarioOf("one upgrader, one reader", upgrader, reader),
    scenarioOf("two upgraders", upgrader, upgrader),
    scenarioOf(
      "upgrade above what another holds",
      [take({ write: ["/a/b"] }), upgrade(writeA), write("/a"), release],
      reader
    ),
    scenarioOf(
      "upgrade of another node",
      [take(readA), upgrade(writeB), write("/b"), release],
      [take(readAWriteB), release]
    ),
    scenarioOf("a downgrade and a reader", downgrader, reader),
    scenarioOf("a downgrade and a writer", downgrader, writer),
    scenarioOf("a downgrade and an upgrade", downgrader, upgrader),
    scenarioOf("a downgrade to a part and its writer", downgraderToChild, [
      take({ write: ["/a/b"] }),
      write("/a/b"),
      release
    ]),
    scenarioOf("a downgrade to a part and a writer of all", downgraderToChild, writer),
    scenarioOf("a downgrade to a part and an upgrade", downgraderToChild, upgrader)
  ]
}

/** Upgrades and downgrades of three clients. */
export const upgradesOfThree = (faults: Faults): ReadonlyArray<Model<State>> => {
  const scenarioOf = (name: string, ...scripts: ReadonlyArray<Script>) => scenario(name, scripts, faults)
  const readAB = { read: ["/a", "/b"] }
  const shortUpgrader = [take(readA), upgrade(writeA), release]
  return [
    scenarioOf(
      "an upgrade while another request waits for a different node",
      [take(writeB), release],
      [take(readAB), release],
      shortUpgrader
    ),
    scenarioOf(
      "an upgrade of one of two locked nodes",
      [take({ read: ["/a"], write: ["/b"] }), upgrade(writeA), release],
      [take(readAB), release]
    ),
    scenarioOf("one upgrader, two writers", shortUpgrader, [take(writeA), release], [take(writeA), release]),
    scenarioOf("one upgrader, a reader, a writer", shortUpgrader, [take(readA), release], [take(writeA), release]),
    scenarioOf("two upgraders, a reader", shortUpgrader, shortUpgrader, [take(readA), release]),
    scenarioOf("three upgraders", shortUpgrader, shortUpgrader, shortUpgrader),
    scenarioOf(
      "upgrades of two nodes",
      [take(readA), upgrade(writeB), release],
      [take(readB), upgrade(writeA), release],
      [take(readAB), release]
    ),
    scenarioOf(
      "an upgrade ahead of a request that waits for a different node",
      shortUpgrader,
      [take(writeB), release],
      [take({ read: ["/a"], write: ["/b"] }), release]
    ),
    scenarioOf("a downgrade, a reader, a writer", downgrader, [take(readA), release], [take(writeA), release])
  ]
}

/** Requests while holding another lock. Deadlocks are found, and one client gives up. */
export const nested = (faults: Faults): ReadonlyArray<Model<State>> => {
  const scenarioOf = (name: string, ...scripts: ReadonlyArray<Script>) => scenario(name, scripts, faults)
  const takeBoth = (first: Request, second: Request) => [take(first), take(second), release, release]
  const writeC: Request = { write: ["/c"] }
  return [
    scenarioOf("A then B, B then A", takeBoth(writeA, writeB), takeBoth(writeB, writeA)),
    scenarioOf("a reader enters again behind a writer", takeBoth(readA, readA), [take(writeA), release]),
    model({
      name: "a ring of three",
      scripts: [takeBoth(writeA, writeB), takeBoth(writeB, writeC), takeBoth(writeC, writeA)],
      faults,
      onlyFirstCrashes: true
    }),
    scenarioOf(
      "an upgrade while holding",
      [take(writeB), take(readA), upgrade(writeA), release, release],
      takeBoth(readA, readB)
    )
  ]
}

const demands: ReadonlyArray<Demand> = [
  { weight: 1, permits: 1 },
  { weight: 1, permits: 2 },
  { weight: 2, permits: 3 },
  { weight: 1, permits: 4 }
]

const sequences = <A>(from: ReadonlyArray<A>, size: number): ReadonlyArray<ReadonlyArray<A>> =>
  size === 0 ? [[]] : from.flatMap((first) => sequences(from, size - 1).map((rest) => [first, ...rest]))

/** All queues of a length, whose requests have different weights and permits. */
const mixedPermits = (length: number) => sequences(demands, length).map((queue) => semaphoreModel(queue))

/** Queues that are longer than a waiter reads. A holder at their front may outlast all others. */
const longQueues = (mayLeave: number) =>
  demands.slice(0, 2).map((each) =>
    semaphoreModel(
      Array.from({ length: 15 }, () => each),
      mayLeave
    )
  )

/** Every `step`th element. */
const everyNth = <A>(all: ReadonlyArray<A>, step: number): ReadonlyArray<A> => all.filter((_, i) => i % step === 0)

const largeScenarios = ["three upgraders", "two upgraders, a reader", "upgrades of two nodes", "a ring of three"]

const isSmall = ({ name }: Model<State>): boolean => !largeScenarios.includes(name)

/** The models of `npm test`, which take about five seconds. */
export const short = (): ReadonlyArray<Group> => [
  { name: "locks: pairs, chain, cancel", models: pairs(chain, { cancels: 1 }) },
  { name: "locks: pairs, fork, crash", models: everyNth(pairs(siblings, { crashes: 1 }), 3) },
  { name: "locks: pairs, chain, live expiry", models: everyNth(pairs(chain, { expiries: 1 }), 7) },
  { name: "locks: triples, chain", models: triples(chain, {}) },
  { name: "locks: triples, fork", models: everyNth(triples(siblings, {}), 2) },
  { name: "locks: upgrade and downgrade of two, cancel", models: upgradesOfTwo({ cancels: 1 }) },
  { name: "locks: upgrade and downgrade of three", models: upgradesOfThree({}).filter(isSmall) },
  { name: "locks: nested", models: nested({}).filter(isSmall) },
  { name: "locks: semaphores", models: [...mixedPermits(3), ...longQueues(2)] }
]

/** The models of `npm run model`. */
export const full = (): ReadonlyArray<Group> => [
  { name: "locks: pairs, chain, crash of both, cancel, live expiry", models: pairs(chain, allFaults) },
  { name: "locks: pairs, fork, crash of both, cancel, live expiry", models: pairs(siblings, allFaults) },
  { name: "locks: pairs, chain, cancel, live expiry, heartbeat", models: pairs(chain, pauses) },
  { name: "locks: pairs, fork, cancel, live expiry, heartbeat", models: pairs(siblings, pauses) },
  { name: "locks: triples, chain, cancel of all", models: triples(chain, { cancels: 3 }) },
  { name: "locks: triples, fork, cancel of all", models: triples(siblings, { cancels: 3 }) },
  { name: "locks: triples, chain, crash", models: triples(chain, { crashes: 1 }) },
  { name: "locks: triples, fork, crash", models: triples(siblings, { crashes: 1 }) },
  { name: "locks: upgrade and downgrade of two, all faults", models: upgradesOfTwo(allFaults) },
  { name: "locks: upgrade and downgrade of three, cancel", models: upgradesOfThree({ cancels: 1 }) },
  { name: "locks: nested, cancel", models: nested({ cancels: 1 }) },
  { name: "locks: nested, crash", models: nested({ crashes: 1 }) },
  { name: "locks: upgrade and downgrade of three, gap", models: upgradesOfThree({ gaps: 1 }) },
  { name: "locks: semaphores, mixed permits", models: mixedPermits(5) },
  { name: "locks: semaphores, long queues", models: longQueues(4) }
]

const allFaults: Faults = { cancels: 1, crashes: 2, expiries: 1 }
const pauses: Faults = { cancels: 1, expiries: 1, heartbeats: 1 }
