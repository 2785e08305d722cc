/** The call by which a client on a transport without Weft's handshake asks whether its protocol is served. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { storeError } from "@weft/domain/internal/errors"
import { protocolTag, requireServed } from "../protocol/connection/protocols.ts"
import { type Member, rpc } from "./Kind.ts"
import { keepAlive } from "./locks/sessionTable.ts"

const check = rpc(
  "read",
  { protocol: Schema.Int },
  Schema.Void,
  ({ protocol }) => Effect.mapError(requireServed(protocol), storeError),
  keepAlive
)

/** A built-in member, which has no handle. */
export const protocolMember: readonly [tag: string, member: Member] = [
  protocolTag,
  { name: protocolTag, store: undefined, table: { check }, client: () => undefined }
]
