/**
 * Runs a store on real Raft nodes while processes are killed and paused, the network is cut and disks fail. Then it checks
 * what the clients have seen: no acknowledged write may be lost, none may count twice, and no read may be stale.
 */
import { Prng } from "@weft/domain/testing/Prng"
import { Cluster, type ClusterOptions, pause } from "./Cluster.ts"
import { networkFaults, nodeFaults } from "./faults.ts"
import { type Counts, Load } from "./load.ts"
import type { Member } from "./Member.ts"
import type { FaultTime, Second } from "./Timeline.ts"

export interface Options extends Omit<ClusterOptions, "hasSpares" | "server"> {
  readonly seed: number
  /** Ends the run after this time, in milliseconds, or after this number of rounds with one or two faults each. */
  readonly millis?: number | undefined
  readonly rounds?: number | undefined
  /**
   * Clients of all nodes together. Default 24. More would delay the faults: a node that starts needs a second of processor
   * time.
   */
  readonly clients?: number | undefined
  /** Kills all processes when it is aborted. The promise may stay pending then. */
  readonly signal?: AbortSignal | undefined
}

export interface Report {
  /** Acknowledged operations. */
  readonly operations: number
  readonly counts: Counts
  readonly faults: Readonly<Record<string, number>>
  /** Time until another node answered after the leader was killed. */
  readonly newLeaderMillis: { readonly kills: number; readonly median: number; readonly longest: number }
  /** Everything that is wrong; empty when all is right. */
  readonly wrong: ReadonlyArray<string>
  readonly timeline: { readonly seconds: ReadonlyArray<Second>; readonly faults: ReadonlyArray<FaultTime> }
}

/** Average pause between two operations of a client. */
const paceMillis = 100

/** Returns the items in random order, again and again, so that all occur equally often. */
function* deck<A>(items: ReadonlyArray<A>, prng: Prng): Generator<A, never> {
  for (;;) yield* prng.shuffle(items)
}

const sum = (counts: Readonly<Record<string, number>>): number => Object.values(counts).reduce((a, b) => a + b, 0)

/** Median and longest of some times, rounded. */
const summary = (millis: ReadonlyArray<number>): Report["newLeaderMillis"] => {
  const sorted = millis.map(Math.round).sort((a, b) => a - b)
  return { kills: sorted.length, median: sorted[sorted.length >> 1] ?? 0, longest: sorted.at(-1) ?? 0 }
}

/** Runs until the time is over or something is wrong with a node. */
export const chaos = async (options: Options): Promise<Report> => {
  const { clients: clientCount = 24, millis = Infinity, rounds = Infinity, seed } = options
  const prng = new Prng(seed)
  const cluster = await Cluster.start({ ...options, hasSpares: rounds === Infinity })
  options.signal?.addEventListener("abort", () => void cluster.stop())
  const load = new Load(prng.fork())
  const faults: Record<string, number> = {}
  const context = { cluster, prng: prng.fork(), leaderMillis: [] }
  let isOver = false
  /** Every second client only reads. The others wait for a majority most of the time, and then see nothing. */
  const client = async (member: Member, index: number, prng: Prng): Promise<void> => {
    while (!isOver) {
      await pause(prng.below(2 * paceMillis))
      if (member.isReady) await (index % 2 === 0 ? load.step(member) : load.read(member))
    }
  }
  const nodeDeck = deck(Object.entries(nodeFaults), prng.fork())
  const networkDeck = deck(Object.entries(networkFaults), prng.fork())
  try {
    const perNode = Math.ceil(clientCount / cluster.members.length)
    const clients = cluster.members.flatMap((member) =>
      Array.from({ length: perNode }, (_, index) => client(member, index, prng.fork()))
    )
    const end = performance.now() + millis
    for (
      let round = 0;
      round < rounds && (round === 0 || performance.now() < end) && cluster.errors.length === 0;
      round++
    ) {
      const first = nodeDeck.next().value
      // Nothing else delays the election whose time is measured.
      const second = first[0] === "kill" ? [] : [networkDeck.next().value]
      await Promise.all(
        [first, ...second].map(([kind, fault]) => {
          faults[kind] = (faults[kind] ?? 0) + 1
          return load.timeline.fault(kind, () => fault(context))
        })
      )
      await cluster.nextCommit(cluster.members)
    }
    isOver = true
    await cluster.ready()
    let areDone = false
    void Promise.all(clients).then(() => (areDone = true))
    await cluster.until("each client got its last response", () => areDone)
    await load.readAll(prng.pick(cluster.members))
  } finally {
    isOver = true
    await cluster.stop()
  }
  return {
    operations: sum(load.counts.acknowledged),
    counts: load.counts,
    faults,
    newLeaderMillis: summary(context.leaderMillis),
    wrong: [...cluster.errors, ...load.validate()].slice(0, 20),
    timeline: { seconds: load.timeline.seconds, faults: load.timeline.faults }
  }
}
