/**
 * The protocols that this version of Weft speaks. A client offers its range, and the server chooses the newest one
 * that both have. So clients and servers can be upgraded one at a time.
 */
import * as Effect from "effect/Effect"
import { Denied } from "@weft/domain/StoreError"

/** A range of protocol numbers, with both ends. */
export interface Protocols {
  readonly oldest: number
  readonly newest: number
}

/** `newest` rises when an older client or server would misunderstand a message. `oldest` rises when support ends. */
export const protocols: Protocols = { oldest: 1, newest: 1 }

/** Returns the protocol for a client. Fails with `Denied`, which names the side to upgrade, if they have none in common. */
export const agree = (client: Protocols, server: Protocols = protocols): Effect.Effect<number, Denied> => {
  const newest = Math.min(client.newest, server.newest)
  if (newest >= Math.max(client.oldest, server.oldest)) return Effect.succeed(newest)
  const older = client.newest < server.oldest ? "client" : "server"
  const message = `The client speaks ${inWords(client)} and the server ${inWords(server)}. Nothing was read or written. Upgrade Weft on the ${older}`
  return Effect.fail(new Denied({ message }))
}

const inWords = ({ newest, oldest }: Protocols): string =>
  oldest === newest ? `protocol ${newest}` : `protocols ${oldest} to ${newest}`
