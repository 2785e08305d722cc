/** The faults of a chaos run. Each one ends by itself, and returns when its nodes are running again. */
import * as fs from "node:fs"
import type { Prng } from "@weft/domain/testing/Prng"
import { type Cluster, pause } from "./Cluster.ts"
import type { Member } from "./Member.ts"

export interface Context {
  readonly cluster: Cluster
  readonly prng: Prng
  /** Times until a new leader has answered, in milliseconds. */
  readonly leaderMillis: Array<number>
}

type Fault = (context: Context) => Promise<void>

/** Longer than every time limit of a node: a connection without a sign of life is closed after 4 s. */
const pauseMillis = 4500

/** The leader in half of the cases, because most rules depend on it. */
const victim = async ({ cluster, prng }: Context): Promise<Member> =>
  (prng.chance(0.5) ? await cluster.leader() : undefined) ?? prng.pick(cluster.members)

const restarted = async (cluster: Cluster, member: Member): Promise<void> => {
  member.start()
  await cluster.ready(member)
}

/** Kills the leader. The others must elect a new one. */
const kill: Fault = async ({ cluster, leaderMillis, prng }) => {
  const leader = (await cluster.leader()) ?? prng.pick(cluster.members)
  await leader.kill()
  leaderMillis.push(await cluster.nextCommit(cluster.members.filter((member) => member !== leader)))
  await restarted(cluster, leader)
  // The first commit of a process takes longer than others. It must not count for the next election.
  await cluster.nextCommit([leader])
}

const freeze: Fault = async (context) => (await victim(context)).pause(pauseMillis)

const restartAll: Fault = async ({ cluster }) => {
  await Promise.all(cluster.members.map((member) => member.kill()))
  await Promise.all(cluster.members.map((member) => restarted(cluster, member)))
}

/** The node must stop, and continue when there is space again. */
const fillDisk: Fault = async (context) => {
  const { cluster } = context
  const member = await victim(context)
  await cluster.ready(member)
  cluster.mayStop.add(member.id)
  member.fillDisk()
  await cluster.until(`${member.id} has stopped, because its disk is full`, () => !member.isReady)
  await cluster.ready(member)
  cluster.mayStop.delete(member.id)
}

const hangSync: Fault = async (context) => {
  const member = await victim(context)
  fs.writeFileSync(member.hangFile, "")
  await pause(context.prng.between(500, 2500))
  fs.rmSync(member.hangFile)
}

const logFiles = ({ log }: Member): ReadonlyArray<string> =>
  [log, `${log}-wal`, `${log}-ack`].filter((file) => fs.existsSync(file))

/** Flips some bits of a file. */
const corruption = (file: string, prng: Prng): void => {
  const bytes = fs.readFileSync(file)
  for (let flips = prng.between(1, 8); flips > 0 && bytes.length > 0; flips--) {
    bytes[prng.below(bytes.length)]! ^= 1 << prng.below(8)
  }
  fs.writeFileSync(file, bytes)
}

/**
 * Corrupts a file of one log while its node is down. The node must repair it from the others, or refuse to start. Then it gets
 * its files back, as from a backup made while it was down.
 */
const flipBits: Fault = async (context) => {
  const { cluster, prng } = context
  const member = await victim(context)
  await member.kill()
  const files = logFiles(member)
  const backup = files.map((file) => ({ file, bytes: fs.readFileSync(file) }))
  corruption(prng.pick(files), prng)
  cluster.mayStop.add(member.id)
  member.start()
  await cluster.until(`${member.id} has repaired its log`, async () => {
    if (cluster.unreadable.has(member.id)) {
      await member.kill()
      for (const file of logFiles(member)) fs.rmSync(file)
      for (const { bytes, file } of backup) fs.writeFileSync(file, bytes)
      cluster.unreadable.delete(member.id)
      member.start()
    }
    return (await member.status())?.isWhole === true
  })
  cluster.mayStop.delete(member.id)
}

/** Faults of processes and disks. Only Linux can limit the files of a running process, as a full disk does. */
export const nodeFaults = {
  kill,
  freeze,
  restartAll,
  hangSync,
  flipBits,
  ...(process.platform === "linux" ? { fillDisk } : {})
}

/** A pair of nodes is cut in both directions. */
export const separate = (
  { network }: Cluster,
  some: ReadonlyArray<Pick<Member, "id">>,
  others: ReadonlyArray<Pick<Member, "id">>
): void => {
  for (const { id: a } of some) {
    for (const { id: b } of others) {
      network.cut(a, b)
      network.cut(b, a)
    }
  }
}

/** `change` disturbs the network. It is healed after some time. */
const network =
  (change: (context: Context, shuffled: ReadonlyArray<Member>) => void | Promise<void>): Fault =>
  async (context) => {
    const { cluster, prng } = context
    await change(context, prng.shuffle(cluster.members))
    await pause(prng.between(800, 2000))
    cluster.network.heal()
  }

/** Faults of the network. */
export const networkFaults = {
  split: network(({ cluster, prng }, shuffled) => {
    const size = prng.between(1, shuffled.length - 1)
    separate(cluster, shuffled.slice(0, size), shuffled.slice(size))
  }),
  isolateLeader: network(async ({ cluster }) => {
    const leader = await cluster.leader()
    if (leader !== undefined)
      separate(
        cluster,
        [leader],
        cluster.members.filter((member) => member !== leader)
      )
  }),
  /** Messages of a node arrive, but none reach it, or the other way round. */
  oneWay: network(async (context, shuffled) => {
    const { id } = await victim(context)
    const isDeaf = context.prng.chance(0.5)
    for (const { id: other } of shuffled) {
      if (isDeaf) context.cluster.network.cut(other, id)
      else context.cluster.network.cut(id, other)
    }
  }),
  /** Two halves that are connected only through one node. */
  bridge: network(({ cluster }, [, ...others]) => {
    const half = Math.ceil(others.length / 2)
    separate(cluster, others.slice(0, half), others.slice(half))
  }),
  slow: network(({ cluster, prng }, shuffled) => {
    for (const { id: from } of shuffled) {
      for (const { id: to } of shuffled) cluster.network.slow(from, to, prng.below(200))
    }
  })
}
