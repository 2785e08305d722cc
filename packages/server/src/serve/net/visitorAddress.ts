/**
 * Finds the IP address of a visitor who has not logged in, so that limits can be shared fairly among such visitors. A
 * visitor may be able to forge its address. So an address only decides who goes first among such visitors, and never
 * grants a permission or takes capacity from a logged-in user.
 */
import type { IncomingMessage } from "node:http"

export interface ProxyOptions {
  /**
   * Where your proxy reports a visitor's address, which limits count by. Either a header, such as `"Fly-Client-IP"`, or
   * the number of entries that your proxies add to `X-Forwarded-For`, such as 2 behind Google's load balancer. A visitor
   * who can bypass the proxy can forge its address.
   */
  readonly proxy?: string | number | undefined
}

export type Headers = Readonly<Record<string, string | ReadonlyArray<string> | undefined>>

/** Returns the addresses that a header lists. Each proxy adds that of its own client at the end. */
export const hopsIn = (headers: Headers, header: string): ReadonlyArray<string> => {
  const name = header.toLowerCase()
  const text = String(headers[name] ?? "")
  const hops =
    name === "forwarded" ? Array.from(text.matchAll(/\bfor="?([^";,]*)/gi), (match) => match[1]!) : text.split(",")
  return hops.map((hop) => hop.trim()).filter((hop) => hop !== "")
}

/** The machine itself, and private networks. */
const privateAddress = /^(127\.|10\.|192\.168\.|172\.(1[6-9]|2\d|3[01])\.|::1$|f[cd]\w\w:|$)/i

const withoutPort = (hop: string): string => /\d{1,3}(\.\d{1,3}){3}|(?<=^\[).*(?=\])/.exec(hop)?.[0] ?? hop

/** A host has a whole /64 of IPv6 addresses. */
const networkOf = (address: string): string => {
  if (!address.includes(":")) return address
  const [head = [], tail = []] = address.split("::").map((half) => half.split(":"))
  const zeros = Array.from({ length: 8 - head.length - tail.length }, () => "0")
  return [...head, ...zeros, ...tail].slice(0, 4).join(":")
}

/** Returns the address that the proxy reports, or `undefined` if the request has not come through it. */
export const reportedAddress = (headers: Headers, proxy: string | number): string | undefined => {
  const hop = typeof proxy === "string" ? hopsIn(headers, proxy).at(-1) : hopsIn(headers, "x-forwarded-for").at(-proxy)
  return hop && networkOf(withoutPort(hop))
}

/** Without `proxy`, the last public address counts as that of the visitor. */
export const visitorAddress = ({ headers, socket }: IncomingMessage, { proxy }: ProxyOptions): string => {
  const peer = withoutPort(socket.remoteAddress ?? "")
  if (proxy !== undefined) return reportedAddress(headers, proxy) ?? networkOf(peer)
  const addresses = [...hopsIn(headers, "x-forwarded-for").map(withoutPort), peer]
  return networkOf(addresses.findLast((each) => !privateAddress.test(each)) ?? addresses[0]!)
}
