/**
 * Finds the IP address of a visitor who has not logged in, so that limits can be shared fairly among such visitors. A
 * visitor may be able to forge its address. So an address only decides who goes first among such visitors, and never
 * grants a permission or takes capacity from a logged-in user.
 */
import type { IncomingMessage } from "node:http"

/** The machine itself, and private networks. */
const privateAddress = /^(127\.|10\.|192\.168\.|172\.(1[6-9]|2\d|3[01])\.|::1$|f[cd]\w\w:|$)/i

/** A host has a whole /64 of IPv6 addresses. */
const networkOf = (address: string): string => {
  const [head = [], tail = []] = address.split("::").map((half) => half.split(":"))
  const zeros = Array.from({ length: 8 - head.length - tail.length }, () => "0")
  return [...head, ...zeros, ...tail].slice(0, 4).join(":")
}

/** Each proxy adds the address of its client to `X-Forwarded-For`. So the last public address is that of the visitor. */
export const visitorAddress = ({ headers, socket }: IncomingMessage): string => {
  const hops = [...(headers["x-forwarded-for"]?.toString().split(",") ?? []), socket.remoteAddress ?? ""]
  const addresses = hops.map((hop) => /\d{1,3}(\.\d{1,3}){3}/.exec(hop)?.[0] ?? hop.trim())
  const address = addresses.findLast((each) => !privateAddress.test(each)) ?? addresses[0]!
  return address.includes(":") ? networkOf(address) : address
}
