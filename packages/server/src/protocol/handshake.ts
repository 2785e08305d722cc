/**
 * Identifies a client by the first lines on its connection to a store server, before any message. So the server reads
 * only a few bytes from unauthenticated clients, and tells a client in words why it is refused.
 *
 * 1. The client says which protocol it speaks.
 * 2. The server sends a random text, the challenge.
 * 3. The client proves that it knows its token (`tokenProof.ts`). The token itself is never sent, and a recorded proof
 * is useless on another connection.
 * 4. The server accepts or refuses. After that, both sides send the messages of `effect/rpc`.
 */
import { randomBytes } from "node:crypto"
import type { Socket } from "node:net"
import * as Effect from "effect/Effect"
import type * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as StoreError from "@weft/domain/StoreError"
import { proofOf, proven, type TokenCheck } from "./tokenProof.ts"

/** Number of the protocol of these lines. */
const version = 1

/** Longest line in bytes, and so all that the server reads before it knows the client. */
const maxLineBytes = 2048

/** Every line begins with it. Other programs, such as a client with TLS, are noticed at their first byte. */
const brace = "{".charCodeAt(0)

const Hello = Schema.fromJsonString(Schema.Struct({ weft: Schema.Number }))
const Proof = Schema.fromJsonString(Schema.Struct({ proof: Schema.optionalKey(Schema.String) }))
const ServerState = Schema.Struct({
  /** The store of the server does not answer at the moment. The client should prefer another server. */
  isLate: Schema.optional(Schema.Boolean),
  /** Only if it was set. */
  failoverMillis: Schema.optional(Schema.Finite)
})
/** What a server tells a client that it accepts. */
export type ServerState = typeof ServerState.Type
const FromServer = Schema.fromJsonString(
  Schema.Struct({
    ...ServerState.fields,
    challenge: Schema.optionalKey(Schema.String),
    refused: Schema.optionalKey(Schema.toCodecJson(StoreError.Reason))
  })
)

/**
 * The server's side of the handshake. `identify` can ask which tokens the client knows. It gets `undefined` if the
 * client has none. If this fails, call `refuse`.
 */
export const greet = <A>(
  socket: Socket,
  identify: (knowsToken: TokenCheck | undefined) => Effect.Effect<A, StoreError.Reason>,
  state: () => ServerState = () => ({})
): Effect.Effect<A, StoreError.Reason> =>
  Effect.gen(function* () {
    const { weft } = yield* receive(socket, Hello)
    if (weft !== version) return yield* Effect.fail(otherProtocol(weft))
    const challenge = randomBytes(32).toString("hex")
    send(socket, FromServer, { challenge })
    const { proof } = yield* receive(socket, Proof)
    const client = yield* identify(proof === undefined ? undefined : proven(proof, challenge))
    send(socket, FromServer, state())
    return client
  })

/** Tells a client why it can't connect, and closes the connection. */
export const refuse = (socket: Socket, refused: StoreError.Reason): void => {
  send(socket, FromServer, { refused })
  socket.destroySoon()
}

/** The client's side of the handshake. Fails with the reason if the server refuses. */
export const introduce = (
  socket: Socket,
  token: Redacted.Redacted | undefined
): Effect.Effect<ServerState, StoreError.Reason> =>
  Effect.gen(function* () {
    send(socket, Hello, { weft: version })
    const { challenge, refused } = yield* receive(socket, FromServer)
    if (refused !== undefined) return yield* Effect.fail(refused)
    if (challenge === undefined) return yield* Effect.fail(noWeft("no challenge"))
    send(socket, Proof, token === undefined ? {} : { proof: proofOf(token, challenge) })
    const verdict = yield* receive(socket, FromServer)
    if (verdict.refused !== undefined) return yield* Effect.fail(verdict.refused)
    return verdict
  })

const send = <A>(socket: Socket, line: Schema.Codec<A, string>, value: A): void => {
  if (socket.writable) socket.write(`${Schema.encodeSync(line)(value)}\n`)
}

const receive = <A>(socket: Socket, line: Schema.Codec<A, string>): Effect.Effect<A, StoreError.Reason> =>
  Effect.flatMap(readLine(socket), (text) =>
    Effect.mapError(Schema.decodeEffect(line)(text), () => noWeft("it sent something else"))
  )

/** Reads one line. The other side sends nothing more before it has a response. */
const readLine = (socket: Socket): Effect.Effect<string, StoreError.Reason> =>
  Effect.callback((resume) => {
    let line = Buffer.alloc(0)
    const end = (result: Effect.Effect<string, StoreError.Reason>): void => {
      stop()
      resume(result)
    }
    const read = (): void => {
      const bytes: Buffer | null = socket.read()
      if (bytes === null) return
      line = Buffer.concat([line, bytes])
      const length = line.indexOf("\n")
      if (length === line.length - 1) end(Effect.succeed(line.toString("utf8", 0, length)))
      else if (length >= 0 || line.length > maxLineBytes || line[0] !== brace)
        end(Effect.fail(noWeft("it sent something else")))
    }
    const closed = (): void => end(Effect.fail(noWeft("it closed the connection")))
    const failed = (error: Error): void => end(Effect.fail(noWeft(error.message)))
    const stop = (): void =>
      void socket.off("readable", read).off("end", closed).off("close", closed).off("error", failed)
    socket.on("readable", read).on("end", closed).on("close", closed).on("error", failed)
    if (socket.destroyed) closed()
    return Effect.sync(stop)
  })

const noWeft = (why: string): StoreError.Reason =>
  new StoreError.Unavailable({
    message: `The other side does not speak Weft's protocol: ${why}. Nothing was read or written. Check the address, and whether both sides use TLS`
  })

const otherProtocol = (theirs: number): StoreError.Reason =>
  new StoreError.Denied({
    message: `The client speaks protocol ${theirs} and the server ${version}. Nothing was read or written. Install the same version of @weft/server on both`
  })
