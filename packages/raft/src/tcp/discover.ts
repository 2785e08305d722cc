/** Finds addresses at which Raft nodes may listen, by DNS and by multicast. */
import { lookup } from "node:dns/promises"
import { isIP } from "node:net"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { formatAddress, parseAddress } from "../net/address.ts"
import { type Multicast, type MulticastNode, openMulticast } from "./multicast.ts"

/** How long a lookup may take, in milliseconds. The name itself is tried in any case. */
const lookupMillis = 1000

const lookupAll = (host: string): Promise<ReadonlyArray<{ readonly address: string }>> => lookup(host, { all: true })

/** Returns the IP addresses that the host name resolves to now, followed by the address itself. */
export const resolve = (address: string, lookUp = lookupAll): Effect.Effect<ReadonlyArray<string>> => {
  const target = parseAddress(address)
  if (target === undefined || isIP(target.host) !== 0) return Effect.succeed([address])
  return Effect.tryPromise(() => lookUp(target.host)).pipe(
    Effect.timeout(lookupMillis),
    Effect.orElseSucceed(() => []),
    Effect.map((found) => [...found.map(({ address: host }) => formatAddress({ ...target, host })), address])
  )
}

/** Returns `Connections.discover`. Fails with the reason if the multicast group cannot be joined. */
export const discoverer = Effect.fnUntraced(function* (
  multicast: Multicast | undefined,
  node: MulticastNode
): Effect.fn.Return<(seeds: ReadonlyArray<string>) => Effect.Effect<ReadonlyArray<string>>, string, Scope.Scope> {
  const query = multicast === undefined ? [] : [yield* openMulticast(multicast, node)]
  return (seeds) =>
    Effect.map(Effect.all([...seeds.map((seed) => resolve(seed)), ...query], { concurrency: "unbounded" }), (found) => [
      ...new Set(found.flat())
    ])
})
