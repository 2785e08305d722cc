/** Parses and formats the addresses of Raft nodes: `host:port`, or `[host]:port` for IPv6. */
import { isIPv6 } from "node:net"
import * as NetAddress from "effect/net/NetAddress"
import * as Result from "effect/Result"

export interface HostPort {
  readonly host: string
  readonly port: number
}

/** Returns `undefined` if the text is not an address. */
export const parseAddress = (address: string): HostPort | undefined => {
  const { 1: bracketed, 2: plain, 3: digits } = /^(?:\[([^\]]+)\]|([^:\s]+)):(\d{1,5})$/.exec(address) ?? []
  const host = bracketed ?? plain
  const port = Number(digits)
  return host === undefined || port > 65_535 ? undefined : { host, port }
}

export const formatAddress = ({ host, port }: HostPort): string => `${isIPv6(host) ? `[${host}]` : host}:${port}`

/** Gives an address the `defaultPort`, if it is only a host or has port 0. */
export const withDefaultPort = (address: string, defaultPort: number): string => {
  const { host, port } = parseAddress(address) ?? { host: address, port: 0 }
  return port === 0 ? formatAddress({ host, port: defaultPort }) : address
}

/** True if only processes on this machine can connect to the host. */
export const isLoopback = (host: string): boolean =>
  host === "localhost" ||
  Result.match(NetAddress.ipFromString(host), { onFailure: () => false, onSuccess: NetAddress.isLoopback })

/** True for the hosts that stand for all addresses of a machine. Others cannot connect to them. */
export const isUnspecified = (host: string): boolean => host === "0.0.0.0" || host === "::"
