/** Finds the primary of each store in a Redis Cluster. All stores share one client of the cluster. */
import { type Cluster, copyOfClient, type Options } from "./clients.ts"
import { type Args, bytesAsBuffers, ignore, Link } from "./Link.ts"
import { Primary, type Topology } from "./Primary.ts"
import { NotSent } from "./redisError.ts"
import { TimeLimit } from "./TimeLimit.ts"

/** Connects the client. */
export const ofCluster = async (cluster: Cluster, options: Options): Promise<Topology> => {
  const { replyMillis } = options
  const timeLimit = new TimeLimit(replyMillis)
  cluster.on("error", ignore)
  await timeLimit.apply(cluster.connect()).catch((error: unknown) => {
    cluster.destroy()
    throw error
  })
  const primaries = new Map<string, Primary>()
  const nodeAt = (address: string) => cluster.masters.find((node) => node.address === address)

  const add = (address: string): Primary => {
    // A new primary usually replaces another.
    for (const [other, primary] of primaries)
      if (nodeAt(other) === undefined && primaries.delete(other)) primary.close()
    const ask = async (args: Args) => {
      const node = nodeAt(address)
      if (node === undefined) throw new NotSent(`${address} is no primary any more`)
      const asked = cluster.nodeClient(node).then((client) => client.sendCommand([...args]))
      return timeLimit.apply(asked)
    }
    // The cluster's own client of the node has its address, its credentials and its name for TLS.
    const create = () => {
      const client = nodeAt(address)?.client
      if (client === undefined) throw new NotSent(`there is no connection to ${address}`)
      return copyOfClient(client, options)
    }
    const primary = new Primary(ask, () => new Link(create, replyMillis, true))
    primaries.set(address, primary)
    // A store may come here with its slot, long after it was opened.
    primary.health.start().catch(ignore)
    return primary
  }

  return {
    isCluster: true,
    routeTo: async (key) => {
      const send = (args: Args, raw: boolean) =>
        timeLimit.apply(cluster.sendCommand(key, false, args, raw ? bytesAsBuffers : undefined))
      const slot = Number(await send(["CLUSTER", "KEYSLOT", key], false))
      let address = ""
      const primary = () => {
        // A slot has no primary while the cluster is down.
        address = cluster.slots[slot]?.master.address ?? address
        return primaries.get(address) ?? add(address)
      }
      return { send, primary }
    },
    // The nodes of a cluster say which one is the primary.
    reconnect: () => {},
    close: () => {
      for (const primary of primaries.values()) primary.close()
      cluster.destroy()
    }
  }
}
