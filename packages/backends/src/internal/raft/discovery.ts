/**
 * Finds the network address of a Raft node, and completes those of the nodes that it joins. `settings.ts` uses this for
 * an address `raft://` that leaves them out.
 */
import { networkInterfaces } from "node:os"
import { formatAddress, isUnspecified, parseAddress } from "@weft/raft/internal/net"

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
  /** The address that it advertises to other nodes, if that differs from `listen`. */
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

/** Splits a list of addresses at its commas, and adds the default port where one is missing. */
export const parseSeeds = (join: string): ReadonlyArray<string> =>
  join.split(",").map((seed) => (parseAddress(seed) === undefined ? `${seed}:${defaultPort}` : seed))
