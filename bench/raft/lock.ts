/**
 * A lock on three nodes with their logs on the disk, taken and released by one client alone, and by eight that want
 * it at the same time. Each client has its own session. Ours are in the processes of the nodes: one is at the leader, eight
 * are spread over all. The peer is ZooKeeper with its usual lock.
 */
import * as path from "node:path"
import type * as RaftBackend from "@weft/backends/RaftBackend"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import type { Workload } from "../lib.ts"
import type { Load } from "./lockChild.ts"
import { inDirectory, promiseRate } from "../support/disk.ts"
import { during, forked, ids } from "./raft.ts"
import { createFolder, onZooKeeper, takeAndRelease } from "./zooKeeper.ts"

/** Returns the cycles per second of all clients together. */
const onNodes = (clients: number, seconds: number): Promise<number> =>
  inDirectory(async (directory) => {
    const ports = await Promise.all(ids.map(freePort))
    const members = Object.fromEntries(ids.map((id, i) => [id, `127.0.0.1:${ports[i]}`]))
    const nodes = ids.map((id) => {
      const options: RaftBackend.Options = { id, members, path: path.join(directory, id) }
      return forked<boolean>("lockChild.ts", options)
    })
    return during(nodes, async () => {
      const leads = await Promise.all(nodes.map(({ first }) => first))
      const leaderFirst = ids.map((_, i) => i).toSorted((a, b) => Number(leads[b]) - Number(leads[a]))
      const rates = leaderFirst.map((node, i) => {
        const load: Load = { clients: Math.ceil((clients - i) / ids.length), seconds }
        return nodes[node]!.ask<number>(load)
      })
      return (await Promise.all(rates)).reduce((sum, rate) => sum + rate, 0)
    })
  })

const clients = (count: number): Workload => ({
  name: count === 1 ? "one client" : `${count} clients that want the same lock`,
  unit: "perSecond",
  ours: {
    name: "StoreLock on three nodes",
    run: async (seconds) => ({ value: await onNodes(count, seconds) })
  },
  peer: {
    name: "ZooKeeper, three servers",
    run: (seconds) =>
      onZooKeeper(count, async (sessions) => {
        await createFolder(sessions[0]!, "/lock")
        return { value: await promiseRate((client) => takeAndRelease(sessions[client]!, "/lock"), count, seconds) }
      })
  }
})

export const workloads: ReadonlyArray<Workload> = [clients(1), clients(8)]
