/** The lines of the handshake (`handshake.ts`), and the client's side of it. Browsers run this, too. */
import * as Effect from "effect/Effect"
import * as Hex from "effect/encoding/Hex"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as StoreError from "@weft/domain/StoreError"
import { protocol } from "./protocols.ts"

/** The client's first line: its protocol. */
export const Hello = Schema.fromJsonString(Schema.Struct({ weft: Schema.Number }))
const Claims = Schema.Struct({
  /** A token for the application's login. */
  bearer: Schema.optional(Schema.String),
  /** The end user of the client's earlier connections, as the server has named it. */
  user: Schema.optional(Schema.String)
})
/** What a client tells the login of a server. */
export type Claims = typeof Claims.Type
export const Proof = Schema.fromJsonString(
  Schema.Struct({ proof: Schema.optionalKey(Schema.String), ...Claims.fields })
)

/** Whether a handshake has failed in a way that no retry changes. */
export const isFinalRefusal = Schema.is(Schema.Union([StoreError.Denied, StoreError.Unauthenticated]))

/** A client of protocol 5 takes this to mean that it must send the writes of collections alone. */
export const takesBatches = "reads"

const ServerState = Schema.Struct({
  /** The store of the server does not respond at the moment. The client should prefer another server. */
  isLate: Schema.optional(Schema.Boolean),
  /** The store has not responded for so long that the server refuses calls. */
  hasLostStore: Schema.optional(Schema.Boolean),
  /** Present only if the option was set for the server or its store. */
  failoverMillis: Schema.optional(Schema.Finite),
  /** `takesBatches` if the server does. Absent if it has no API. A client ignores other values. */
  batches: Schema.optionalKey(Schema.String),
  /** Present only for an end user, who has connected through the application's login. */
  login: Schema.optionalKey(
    Schema.Struct({
      /** The end user's name, with the prefix of its login. */
      user: Schema.String,
      maxRequestBytes: Schema.Finite,
      /**
       * When the login expires. The client's clock may be wrong, so it schedules its renewal by `inMillis`. It uses
       * `atMillis` only to tell which of two connections expires later.
       */
      expiry: Schema.optionalKey(Schema.Struct({ atMillis: Schema.Finite, inMillis: Schema.Finite }))
    })
  )
})
/** What a server tells a client when it accepts the connection. */
export type ServerState = typeof ServerState.Type
export const FromServer = Schema.fromJsonString(
  Schema.Struct({
    ...ServerState.fields,
    challenge: Schema.optionalKey(Schema.String),
    /** The login waits in the queue, or is being checked. Another line follows. */
    isWaiting: Schema.optionalKey(Schema.Boolean),
    refused: Schema.optionalKey(Schema.toCodecJson(StoreError.Reason))
  })
)

/** A connection during its handshake. */
export interface Lines {
  readonly write: (text: string) => void
  /** Reads one line. Over TCP, the other side sends nothing more before it has a response. */
  readonly read: Effect.Effect<string, StoreError.Reason>
}

export const send = <A>(lines: Lines, line: Schema.Codec<A, string>, value: A): void =>
  lines.write(`${Schema.encodeSync(line)(value)}\n`)

export const receive = <A>(lines: Lines, line: Schema.Codec<A, string>): Effect.Effect<A, StoreError.Reason> =>
  Effect.flatMap(lines.read, (text) =>
    Effect.mapError(Schema.decodeEffect(line)(text), () => notWeftError("it sent something else"))
  )

/** The client's side of the handshake. Fails with the reason if the server refuses. */
export const introduceOver = (
  lines: Lines,
  token: Redacted.Redacted | undefined,
  claims: Claims = {}
): Effect.Effect<ServerState, StoreError.Reason> =>
  Effect.gen(function* () {
    send(lines, Hello, { weft: protocol })
    const read = Effect.filterOrFail(lines.read, (text) => !text.includes('"_tag":"Defect"'), plainRpcError)
    const { challenge, refused } = yield* receive({ ...lines, read }, FromServer)
    if (refused !== undefined) return yield* Effect.fail(refused)
    if (challenge === undefined) return yield* Effect.fail(notWeftError("no challenge"))
    send(lines, Proof, token === undefined ? claims : { proof: yield* proofOf(token, challenge) })
    let verdict = yield* receive(lines, FromServer)
    while (verdict.isWaiting === true) verdict = yield* receive(lines, FromServer)
    if (verdict.refused !== undefined) return yield* Effect.fail(verdict.refused)
    return verdict
  })

/**
 * The error for a plain server of `effect/rpc`, which takes the first line for an unknown call and responds with a
 * defect. No retry would change that, so this is a final refusal.
 */
const plainRpcError = (): StoreError.Reason =>
  new StoreError.Denied({
    message:
      "The server speaks only Effect's RPC, without Weft's handshake. Nothing was read or written. Serve the API with StoreServer.layerRoute or layerMount, or connect with Collections.layerRemote"
  })

const bytesOf = (text: string) => new TextEncoder().encode(text)

const hmac = async (secret: Uint8Array<ArrayBuffer>, text: string) => {
  const key = await crypto.subtle.importKey("raw", secret, { name: "HMAC", hash: "SHA-256" }, false, ["sign"])
  return new Uint8Array(await crypto.subtle.sign("HMAC", key, bytesOf(text)))
}

/** The response to a challenge, in hex. `tokenProof.ts` explains it. */
const proofOf = (token: Redacted.Redacted, challenge: string): Effect.Effect<string, StoreError.Reason> =>
  Effect.tryPromise({
    try: async () => {
      // Web Crypto refuses an empty key. HMAC pads keys with zeros, so one zero byte gives the same result.
      const key = await hmac(bytesOf(Redacted.value(token) || "\0"), "Client Key")
      const mask = await hmac(new Uint8Array(await crypto.subtle.digest("SHA-256", key)), challenge)
      return Hex.encode(key.map((byte, i) => byte ^ mask[i]!))
    },
    catch: () =>
      new StoreError.Denied({
        message: Redacted.isRedacted(token)
          ? "A token needs Web Crypto, which this page lacks. Nothing was sent. Serve the page over HTTPS"
          : "The token is not a Redacted. Nothing was sent. Pass Redacted.make(token)"
      })
  })

/**
 * The error for a connection that has ended during the handshake. Unlike `notWeftError`, it does not indicate another
 * protocol: a visitor may leave a page at any time, and a server may stop.
 */
export const endedEarly = (why: string): StoreError.Reason =>
  new StoreError.Unavailable({
    code: "HandshakeEnded",
    message: `The connection ended during the handshake: ${why}. Nothing was read or written. If that repeats, check the URL, and whether both sides use TLS`
  })

export const notWeftError = (why: string): StoreError.Reason =>
  new StoreError.Unavailable({
    message: `The other side does not speak Weft's protocol: ${why}. Nothing was read or written. Check the URL, and whether both sides use TLS`
  })
