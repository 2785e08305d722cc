/** The processes of a cluster, and the network between them. */
import { Member } from "./Member.ts"
import { clients, Network } from "./network.ts"
import type { End } from "./nodeWorker.ts"

export interface ClusterOptions {
  readonly nodes: number
  readonly directory: string
  /** `quorum` allows stale reads. See `RaftBackend.Consistency`. */
  readonly consistency: "linearizable" | "quorum"
  readonly hasSpares: boolean
  /** URL of a module that exports `serve: Serve`. Then each node also serves clients. */
  readonly server?: string | undefined
}

/** How long a healthy cluster may take to respond. Long, because the machine may be busy. */
const timeoutMillis = 60_000

export const pause = (millis: number): Promise<void> => new Promise((go) => setTimeout(go, millis))

export class Cluster {
  readonly network: Network
  readonly members: ReadonlyArray<Member>
  /** Where clients reach each node, if the nodes serve them. */
  readonly serverAddresses = new Map<string, string>()
  /** What is wrong with the processes. */
  readonly errors: Array<string> = []
  /** Names of nodes that a fault may stop. */
  readonly mayStop = new Set<string>()
  /** Names of nodes that refuse to start, because their log cannot be read. */
  readonly unreadable = new Set<string>()

  private constructor(options: ClusterOptions, network: Network, addresses: Readonly<Record<string, string>>) {
    this.network = network
    this.members = Object.keys(addresses).map(
      (id) =>
        new Member({
          ...options,
          id,
          members: addresses,
          network,
          ended: (because, why) => this.ended(id, because, why)
        })
    )
  }

  static async start(options: ClusterOptions): Promise<Cluster> {
    const network = new Network()
    const addresses: Record<string, string> = {}
    for (let i = 1; i <= options.nodes; i++) addresses[`node${i}`] = await network.open(`node${i}`)
    const cluster = new Cluster(options, network, addresses)
    if (options.server !== undefined)
      for (const { id } of cluster.members) cluster.serverAddresses.set(id, await network.open(id, clients))
    for (const member of cluster.members) member.start()
    await cluster.ready()
    return cluster
  }

  private ended(id: string, because: End | "Crashed", why: string): void {
    if (because === "Unreadable" && this.mayStop.has(id)) this.unreadable.add(id)
    else if (because !== "NoLeader" && !this.mayStop.has(id)) this.errors.push(`${id} has stopped (${because}): ${why}`)
  }

  /** Waits until something has happened. After a minute without it, that is an error. */
  async until(what: string, hasHappened: () => boolean | Promise<boolean>): Promise<void> {
    const end = performance.now() + timeoutMillis
    while (!(await hasHappened())) {
      if (performance.now() > end) return void this.errors.push(`after ${timeoutMillis} ms, not yet: ${what}`)
      await pause(10)
    }
  }

  /** Waits until one node responds, or all of them. */
  ready(...nodes: ReadonlyArray<Member>): Promise<void> {
    const wanted = nodes.length === 0 ? this.members : nodes
    const names = wanted.map(({ id }) => id).join(", ")
    return this.until(`${names} started`, () => wanted.every(({ isReady }) => isReady))
  }

  async leader(): Promise<Member | undefined> {
    const found = await Promise.all(this.members.map(async (member) => ({ member, status: await member.status() })))
    const leaders = found.filter(({ status }) => status?.isLeader === true)
    return leaders.sort((a, b) => b.status!.term - a.status!.term)[0]?.member
  }

  /** Returns the time until one of the nodes has committed something, in milliseconds. */
  async nextCommit(nodes: ReadonlyArray<Member>): Promise<number> {
    const start = performance.now()
    let isDone = false
    const commit = async (member: Member): Promise<void> => {
      while (!isDone) {
        const response = await member.ask({ kind: "counter", name: "probe", input: { op: "add", amount: 1 } })
        if (response._tag === "Done") isDone = true
        else await pause(5)
      }
    }
    void nodes.map(commit)
    await this.until("a commit", () => isDone)
    isDone = true
    return performance.now() - start
  }

  async stop(): Promise<void> {
    await Promise.all(this.members.map((member) => member.end()))
    this.network.close()
  }
}
