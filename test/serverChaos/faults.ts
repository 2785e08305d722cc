/**
 * The faults that `stackChaos.ts` causes, and that a cluster must hide from its clients. Each function hits one server,
 * and returns the function that ends the fault.
 */
import type { Cluster } from "../../packages/backends/test/raft/chaos/Cluster.ts"
import { separate } from "../../packages/backends/test/raft/chaos/faults.ts"
import type { Member } from "../../packages/backends/test/raft/chaos/Member.ts"
import { clients } from "../../packages/backends/test/raft/chaos/network.ts"

type Fault = (cluster: Cluster, victim: Member) => Promise<() => void> | (() => void)

const partition = (cluster: Cluster, victim: Member) => {
  separate(
    cluster,
    [victim],
    cluster.members.filter((member) => member !== victim)
  )
  return () => cluster.network.heal()
}

const silence = (cluster: Cluster, victim: Member) => {
  separate(cluster, [victim], [{ id: clients }])
  return () => cluster.network.heal()
}

const kill = async (_: Cluster, victim: Member) => {
  await victim.kill()
  return () => victim.start()
}

export const faults = {
  kill,
  pause: (_, victim) => victim.suspend(),
  /**
   * The process ends, and no peer is notified that its connections close. Unlike in a real power cut, its disk keeps
   * unsynced writes.
   */
  powerCut: async (cluster, victim) => {
    partition(cluster, victim)
    silence(cluster, victim)
    const restart = await kill(cluster, victim)
    return () => {
      cluster.network.heal()
      restart()
    }
  },
  /** The server reaches its clients, but no other server. */
  partition,
  /** The server reaches the other servers, but no client. */
  silence
} satisfies Record<string, Fault>

export type FaultKind = keyof typeof faults
