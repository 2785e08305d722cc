/**
 * Decides whether a server can serve a client. Servers are upgraded first, and a later protocol only adds to the
 * messages of an earlier one. So a server serves earlier clients with the same code, and a client needs no fallback.
 */
import * as Effect from "effect/Effect"
import { Denied } from "@weft/domain/StoreError"

/** Rises when clients rely on a call, a field or a behaviour that the servers of the latest release lack. */
export const protocol: number = 5

/** The protocol of the oldest clients that a server serves. Never above that of the latest release. */
export const oldestProtocol: number = 1

/** The tag of the built-in member that checks the protocol where there is no handshake. */
export const protocolTag = "protocol of the server"

/** The refusal of a client whose protocol a server does not serve. It names the side to upgrade. */
export const protocolMismatch = (ofClient: number, ofServer: number = protocol): Denied =>
  new Denied({
    message: `The client speaks protocol ${ofClient} and the server protocol ${ofServer}. Nothing was read or written. Upgrade Weft on the ${ofClient > ofServer ? "server" : "client"}`
  })

export const requireServed = (ofClient: number): Effect.Effect<void, Denied> =>
  ofClient >= oldestProtocol && ofClient <= protocol ? Effect.void : Effect.fail(protocolMismatch(ofClient))
