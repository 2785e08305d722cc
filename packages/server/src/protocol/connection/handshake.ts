/**
 * Identifies a client by the first lines on its connection to a store server, before any message. So the server reads
 * only a few bytes from unauthenticated clients, and tells a client in words why it is refused.
 *
 * 1. The client says which protocol it speaks.
 * 2. If the server serves that one (`protocols.ts`), it sends a random text, the challenge.
 * 3. The client proves that it knows its token (`tokenProof.ts`). The token itself is never sent, and a recorded proof
 * is useless on another connection. An end user has no such token, and may send one for the application's login instead.
 * While the server checks that login token, it keeps telling the client to wait.
 * 4. The server accepts or refuses. After that, both sides send the messages of `effect/rpc`.
 */
import { randomBytes } from "node:crypto"
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import type * as Redacted from "effect/Redacted"
import type * as StoreError from "@weft/domain/StoreError"
import {
  type Claims,
  endedEarly,
  FromServer,
  Hello,
  introduceOver,
  type Lines,
  notWeftError,
  Proof,
  receive,
  send,
  type ServerState
} from "./introduction.ts"
import { requireServed } from "./protocols.ts"
import { checkOfProof, type TokenCheck } from "./tokenProof.ts"

export type { ServerState } from "./introduction.ts"

/** The maximum length of a line, in bytes. It bounds what the server reads from an unauthenticated client. */
const maxLineBytes = 2048

/**
 * Every line of the handshake begins with this byte. So a peer that speaks something else, such as TLS, is noticed
 * immediately.
 */
const brace = "{".charCodeAt(0)

/**
 * The server's side of the handshake. `identify` gets a function that tests whether the client has the token with a
 * given hash, or `undefined` if the client has sent no proof. If the handshake fails, the caller must call `refuse`.
 */
export const greet = <A>(
  socket: Duplex,
  identify: (knowsToken: TokenCheck | undefined, claims: Claims) => Effect.Effect<A, StoreError.Reason>,
  state: (client: A) => ServerState = () => ({})
): Effect.Effect<A, StoreError.Reason> =>
  Effect.gen(function* () {
    yield* requireServed((yield* receive(linesOf(socket), Hello)).weft)
    const challenge = randomBytes(32).toString("hex")
    send(linesOf(socket), FromServer, { challenge })
    const { proof, ...claims } = yield* receive(linesOf(socket), Proof)
    const client = yield* identify(proof === undefined ? undefined : checkOfProof(proof, challenge), claims)
    send(linesOf(socket), FromServer, state(client))
    return client
  })

/** Tells a client again and again to wait for its login. Fails when the client has left. */
export const keepWaiting = (socket: Duplex, intervalMillis: number): Effect.Effect<never, StoreError.Reason> => {
  const tell = Effect.sync(() => send(linesOf(socket), FromServer, { isWaiting: true }))
  const disconnected = Effect.andThen(readLine(socket), () =>
    Effect.fail(notWeftError("it did not wait for the response"))
  )
  return Effect.raceFirst(disconnected, Effect.forever(Effect.delay(tell, intervalMillis)))
}

/** Tells a client why it can't connect, and closes the connection. */
export const refuse = (socket: Duplex, refused: StoreError.Reason): void => {
  send(linesOf(socket), FromServer, { refused })
  socket.end(() => socket.destroy())
}

/** The client's side of the handshake. Fails with the reason if the server refuses. */
export const introduce = (
  socket: Duplex,
  token: Redacted.Redacted | undefined,
  afterLine: Effect.Effect<void> = Effect.void
): Effect.Effect<ServerState, StoreError.Reason> =>
  introduceOver({ ...linesOf(socket), read: Effect.tap(readLine(socket), afterLine) }, token)

export const linesOf = (socket: Duplex): Lines => ({
  write: (text) => void (socket.writable && socket.write(text)),
  read: readLine(socket)
})

const readLine = (socket: Duplex): Effect.Effect<string, StoreError.Reason> =>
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
        end(Effect.fail(notWeftError("it sent something else")))
    }
    const closed = (): void => end(Effect.fail(endedEarly("the other side closed it")))
    const failed = (error: Error): void => end(Effect.fail(endedEarly(error.message)))
    const stop = (): void =>
      void socket.off("readable", read).off("end", closed).off("close", closed).off("error", failed)
    socket.on("readable", read).on("end", closed).on("close", closed).on("error", failed)
    if (socket.destroyed) closed()
    return Effect.sync(stop)
  })
