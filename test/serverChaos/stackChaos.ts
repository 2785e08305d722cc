/**
 * Runs a Raft cluster of servers and some client processes with default settings, while one server after the other
 * fails (`npm run chaos -- servers`). Checks that nothing is lost or doubled, that no call fails and no lock is lost,
 * and that clients keep working during each fault, whether they have connected before it (old) or after it (new). Half
 * of the clients use the whole store, and half typed handles.
 */
import * as Struct from "effect/Struct"
import { Prng } from "@weft/domain/testing/Prng"
import type { Report as NodeReport } from "../../packages/backends/test/raft/chaos/chaos.ts"
import { Cluster } from "../../packages/backends/test/raft/chaos/Cluster.ts"
import type { Member } from "../../packages/backends/test/raft/chaos/Member.ts"
import { Timeline } from "../../packages/backends/test/raft/chaos/Timeline.ts"
import { Client } from "./Client.ts"
import type { Command } from "./clientWorker.ts"
import { type FaultKind, faults } from "./faults.ts"
import { type ClientKind, differences, disorder, type Order } from "./ledger.ts"

export interface Options {
  readonly seed: number
  readonly nodes: number
  readonly directory: string
  /**
   * Ends the run after this many faults of each kind, or after this time in milliseconds. There is at least one fault.
   */
  readonly faultsPerKind: number
  readonly millis: number
  /** The lease of the clients' sessions, in milliseconds. `undefined` uses the default. */
  readonly leaseMillis: number | undefined
  readonly afterFault: () => void
  /** Kills all processes when it is aborted. */
  readonly signal: AbortSignal
}

/**
 * How long one kind of client has stalled during one kind of fault. The *stall* of a fault is the longest time that an
 * order took during it, from the start of the order until all its steps were done.
 */
export interface Stalls {
  readonly fault: FaultKind
  readonly client: ClientKind
  readonly times: number
  /** How often the server that failed was the leader. */
  readonly ofLeader: number
  readonly medianMillis: number
  readonly longestMillis: number
  /** The longest stall of the clients that were opened during the fault, including their time to connect. */
  readonly longestNewMillis: number
}

export interface Report extends Pick<NodeReport, "operations" | "timeline" | "wrong"> {
  readonly stalls: ReadonlyArray<Stalls>
}

interface Stall {
  readonly fault: FaultKind
  readonly isLeader: boolean
  readonly millis: Record<ClientKind, { old: number; new: number }>
}

const clientProcesses = 2

class Run {
  readonly timeline = new Timeline()
  readonly orders: Array<Order> = []
  readonly stalls: Array<Stall> = []
  readonly clients: ReadonlyArray<Client>
  private readonly cluster: Cluster
  private readonly prng: Prng

  constructor(cluster: Cluster, prng: Prng, leaseMillis: number | undefined) {
    this.cluster = cluster
    this.prng = prng
    this.clients = Array.from(
      { length: clientProcesses },
      (_, i) =>
        new Client(
          [
            `client${i + 1}`,
            this.url(cluster.members[i % cluster.members.length]!),
            `${prng.below(1_000_000)}`,
            i % 2 === 0 ? "weft" : "ws",
            `${leaseMillis ?? ""}`
          ],
          ({ client, kind, millis, order }) => {
            this.orders.push(order)
            this.timeline.operation(millis, true)
            const stall = this.stalls.at(-1)?.millis[kind]
            if (stall !== undefined) stall[client] = Math.max(stall[client], millis)
          },
          (message) => cluster.errors.push(message)
        )
    )
  }

  get isRight(): boolean {
    return this.cluster.errors.length === 0
  }

  private url(first: Member): string {
    const order = [first, ...this.prng.shuffle(this.cluster.members.filter((member) => member !== first))]
    return `weft://${order.map(({ id }) => this.cluster.serverAddresses.get(id)).join()}`
  }

  /** Waits until all clients have done a command. It is an error if that takes a minute. */
  async all(what: string, command?: Command): Promise<void> {
    if (command !== undefined && this.isRight) for (const client of this.clients) client.send(command)
    await this.cluster.until(what, () => !this.isRight || this.clients.every(({ isBusy }) => !isBusy))
  }

  /**
   * Lets one server fail. The fault lasts until all clients have completed their orders in spite of it. Then the server
   * recovers.
   */
  async fault(fault: FaultKind, atLeader: boolean): Promise<void> {
    const cluster = this.cluster
    await cluster.until("spare servers have loaded", () => cluster.members.every(({ isLoading }) => !isLoading))
    const leader = await cluster.leader()
    const victim = (atLeader ? leader : undefined) ?? this.prng.pick(cluster.members.filter((each) => each !== leader))
    await this.all(`clients have connected to ${victim.id}`, { _tag: "Prepare", url: this.url(victim) })
    this.stalls.push({
      fault,
      isLeader: victim === leader,
      millis: { store: { old: 0, new: 0 }, typed: { old: 0, new: 0 } }
    })
    await this.timeline.fault(fault, async () => {
      const end = await faults[fault](cluster, victim)
      await this.all(`clients have gone on during the ${fault} of ${victim.id}`, { _tag: "Probe" })
      end()
    })
    await cluster.ready(victim)
    await cluster.nextCommit([victim])
  }
}

const summaryOf = (stalls: ReadonlyArray<Stall>, fault: FaultKind, client: ClientKind): Stalls => {
  const own = stalls.map(({ millis }) => millis[client])
  const millis = own.map((stall) => Math.round(Math.max(stall.old, stall.new))).toSorted((a, b) => a - b)
  return {
    fault,
    client,
    times: stalls.length,
    ofLeader: stalls.filter(({ isLeader }) => isLeader).length,
    medianMillis: millis[millis.length >> 1]!,
    longestMillis: millis.at(-1)!,
    longestNewMillis: Math.round(Math.max(...own.map((stall) => stall.new)))
  }
}

const summary = (all: ReadonlyArray<Stall>): ReadonlyArray<Stalls> =>
  Struct.keys(faults).flatMap((fault) => {
    const stalls = all.filter((stall) => stall.fault === fault)
    return stalls.length === 0 ? [] : [summaryOf(stalls, fault, "store"), summaryOf(stalls, fault, "typed")]
  })

/** Every second fault of a kind hits the leader, beginning with the first. */
function* plan(faultsPerKind: number, prng: Prng): Generator<readonly [FaultKind, atLeader: boolean]> {
  for (let round = 0; round < faultsPerKind; round++)
    for (const fault of prng.shuffle(Struct.keys(faults))) yield [fault, round % 2 === 0]
}

/** Runs until the faults are over or something is wrong. */
export const stackChaos = async (options: Options): Promise<Report> => {
  const prng = new Prng(options.seed)
  const server = import.meta.resolve("./serverWorker.ts")
  const cluster = await Cluster.start({ ...options, consistency: "linearizable", hasSpares: true, server })
  const run = new Run(cluster, prng.fork(), options.leaseMillis)
  const stop = (): Promise<void> => {
    for (const client of run.clients) client.kill()
    return cluster.stop()
  }
  options.signal.addEventListener("abort", () => void stop())
  try {
    await run.all("clients have started")
    const end = performance.now() + options.millis
    for (const [fault, atLeader] of plan(options.faultsPerKind, prng)) {
      await run.fault(fault, atLeader)
      options.afterFault()
      if (!run.isRight || performance.now() > end || options.signal.aborted) break
    }
    await run.all("the last orders are done", { _tag: "Finish" })
    await run.all("clients have read the data", { _tag: "Count" })
  } finally {
    await stop()
  }
  const { clients, orders, stalls, timeline } = run
  const wrong = run.isRight
    ? clients.flatMap(({ counts, journal }) => [...differences(orders, counts), ...disorder(journal!)])
    : cluster.errors
  return {
    operations: orders.length,
    stalls: summary(stalls),
    wrong: [...new Set(wrong)].slice(0, 20),
    timeline: { seconds: timeline.seconds, faults: timeline.faults }
  }
}
