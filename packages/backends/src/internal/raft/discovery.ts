/** Finds the network address of this node, and the addresses of other nodes of its Raft cluster by a DNS name. */
import { lookup } from "node:dns/promises"
import { isIP } from "node:net"
import { networkInterfaces } from "node:os"
import { formatAddress, isUnspecified, parseAddress } from "@weft/raft/internal"

/** The port of nodes that are not given one. */
const defaultPort = 7000

/** The addresses of this machine that others can reach, IPv4 first. */
const ownHosts = (): ReadonlyArray<string> =>
  Object.values(networkInterfaces())
    .flatMap((addresses = []) => addresses)
    // Addresses that begin with fe80 are valid on one network link only.
    .filter(({ address, internal }) => !internal && !address.startsWith("fe80"))
    .toSorted((a, b) => a.family.localeCompare(b.family))
    .map(({ address }) => address)

export interface OwnAddress {
  /** Where the node accepts connections. */
  readonly listen: string
  /** The address that it tells the others, if it is another one. */
  readonly advertise?: string
}

/** Returns the address of a node that joins a cluster. Without `listen`, it is the first one of this machine. */
export const ownAddress = (listen: string | undefined): OwnAddress | undefined => {
  const [host] = ownHosts()
  if (host === undefined) return listen === undefined ? undefined : { listen }
  if (listen === undefined) return { listen: formatAddress({ host, port: defaultPort }) }
  const given = parseAddress(listen)
  return given !== undefined && isUnspecified(given.host)
    ? { listen, advertise: formatAddress({ host, port: given.port }) }
    : { listen }
}

/**
 * Replaces each name by all addresses behind it, without that of this node. The names stay at the end: they are looked
 * up again with each attempt, so a node that appears later is found, too.
 */
export const resolveSeeds = async (join: string, own: OwnAddress | undefined): Promise<ReadonlyArray<string>> => {
  const seeds = join.split(",").map((seed) => (parseAddress(seed) === undefined ? `${seed}:${defaultPort}` : seed))
  const found = await Promise.all(
    seeds.map(async (seed) => {
      const { host, port } = parseAddress(seed) ?? { host: "", port: 0 }
      if (host === "" || isIP(host) !== 0) return []
      const addresses = await lookup(host, { all: true }).catch(() => [])
      return addresses.map(({ address }) => formatAddress({ host: address, port }))
    })
  )
  const self = own?.advertise ?? own?.listen
  return [...new Set([...found.flat(), ...seeds])].filter((seed) => seed !== self)
}
