/** An application with a login by JSON Web Tokens, its clients, and a clock that can skip to the expiry of a token. */
import { WebSocket } from "@effect/platform-node/NodeWS"
import { Clock, Context, Duration, Effect, Layer, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { jwtVerify, SignJWT } from "jose"
import { DMap, DQueue } from "@weft/domain"
import { StoreError } from "@weft/domain/StoreError"
import * as Lock from "@weft/domain/Lock"
import type { LoginOptions } from "../../src/client/transport/ClientLogin.ts"
import { layerProtocol } from "../../src/client/transport/failover.ts"
import { webSocketTransport } from "../../src/client/transport/webSocketTransport.ts"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import * as Permissions from "../../src/Permissions.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"

const secret = new TextEncoder().encode("only for tests, and 32 letters long")

export const hour = 3_600_000

/** Returns a token that expires in an hour. */
export const sign = (user: string, roles: ReadonlyArray<string> = [], key = secret): Effect.Effect<string> =>
  Effect.flatMap(Clock.currentTimeMillis, (now) =>
    Effect.promise(() =>
      new SignJWT({ roles })
        .setProtectedHeader({ alg: "HS256" })
        .setSubject(user)
        .setExpirationTime(new Date(now + hour))
        .sign(key)
    )
  )

const authenticate = Effect.fnUntraced(function* ({ cookies, headers, token }: Login.Request) {
  const jwt = cookies["jwt"] ?? token ?? headers["x-jwt"]
  if (jwt === undefined) return undefined
  const currentDate = new Date(yield* Clock.currentTimeMillis)
  const verified = yield* Effect.option(
    Effect.tryPromise(() => jwtVerify<{ roles: Array<string> }>(jwt, secret, { currentDate }))
  )
  if (verified._tag === "None") return undefined
  const { payload } = verified.value
  return {
    user: payload.sub!,
    roles: payload.roles,
    expiresAtMillis: payload.exp! * 1000,
    email: `${payload.sub}@shop`
  }
})

export const permissionsOfUsers = {
  default: { functions: ["me", "my*"], write: ["inbox"], locks: [{ path: "/carts" }] },
  roles: { staff: { read: ["notes"] } }
}

export const login = Login.make({
  authenticate,
  permissions: { ...permissionsOfUsers, nobody: { functions: ["count", "name"] } }
})

export const notes = DMap.make("notes", { key: Schema.Tuple([Schema.String, Schema.Int]), value: Schema.String })

export const app = {
  notes,
  inbox: DQueue.make("inbox", { value: Schema.String }),
  tree: Lock.make("default"),
  count: ServerQuery.make("count", { payload: {}, success: Schema.Int, run: () => notes.size }),
  name: ServerQuery.make("name", { payload: {}, success: Schema.String, run: () => Permissions.User }),
  me: ServerQuery.make("me", {
    payload: {},
    success: Schema.Struct({ email: Schema.String, expiresAtMillis: Schema.Finite }),
    run: () => Effect.map(login.identity, ({ email, expiresAtMillis }) => ({ email, expiresAtMillis }))
  }),
  myNotes: ServerQuery.make("myNotes", {
    payload: {},
    success: Schema.Array(Schema.String),
    run: () => Effect.flatMap(login.identity, ({ user }) => notes.values({ prefix: [user] }))
  }),
  myNote: ServerFunction.make("myNote", {
    payload: { text: Schema.String },
    success: Schema.Void,
    run: Effect.fnUntraced(function* ({ text }) {
      const { user } = yield* login.identity
      yield* notes.set([user, (yield* notes.keys({ prefix: [user] })).length], text)
    })
  })
}

export const remote: Collections.Client<typeof app> = Collections.remote(app)

export const portOf = (context: Context.Context<SocketServer>): number =>
  (Context.get(context, SocketServer).address as { port: number }).port

export interface Page extends LoginOptions {
  /** Called for each WebSocket, as a browser looks at its cookies. */
  readonly headers?: () => Record<string, string>
  readonly page?: EventTarget
}

/** Returns the connection of a browser, and the WebSockets that it opens. */
export const connectionOf = (port: number, { credentials, headers, page }: Page = {}) => {
  const sockets: Array<WebSocket> = []
  const open = (url: string) => {
    sockets.push(new WebSocket(url, { headers: headers?.() ?? {} }))
    return sockets.at(-1)!
  }
  const transport = webSocketTransport({ credentials, isSecure: false, open, token: undefined })
  const connection = layerProtocol([{ host: "127.0.0.1", port, path: "/weft" }], { ...transport, browser: page })
  return { connection, sockets }
}

/**
 * Connects as a browser would. Returns a function that runs a call on that connection, and the WebSockets that it has
 * opened.
 */
export const visit = Effect.fnUntraced(function* (port: number, page?: Page) {
  const { connection, sockets } = connectionOf(port, page)
  const context = yield* Layer.build(Layer.provide(Collections.layerRemote(app), connection))
  return { on: Effect.provideContext(context), sockets }
})

/** Returns why a call has failed. */
export const reasonOf = <A, R>(call: Effect.Effect<A, unknown, R>) =>
  Effect.flatMap(Effect.flip(call), (error) =>
    StoreError.is(error) ? Effect.succeed(error.reason) : Effect.die(error)
  )

/** The real clock, plus the time that the test has skipped. */
export const skippingClock = Effect.map(Clock.Clock, (real) => {
  let skipped = 0
  const sleepers = new Set<{ readonly endMillis: number; readonly wake: () => void }>()
  const now = () => real.currentTimeMillisUnsafe() + skipped
  const nanos = () => BigInt(now()) * 1_000_000n
  const steady = () => real.monotonicTimeNanosUnsafe() + BigInt(skipped) * 1_000_000n
  const clock: Clock.Clock = {
    currentTimeMillisUnsafe: now,
    currentTimeMillis: Effect.sync(now),
    currentTimeNanosUnsafe: nanos,
    currentTimeNanos: Effect.sync(nanos),
    monotonicTimeNanosUnsafe: steady,
    monotonicTimeNanos: Effect.sync(steady),
    sleep: (duration) =>
      Effect.raceFirst(
        real.sleep(duration),
        Effect.callback<void>((resume) => {
          const sleeper = { endMillis: now() + Duration.toMillis(duration), wake: () => resume(Effect.void) }
          sleepers.add(sleeper)
          return Effect.sync(() => void sleepers.delete(sleeper))
        })
      )
  }
  const skipTo = (millis: number) =>
    Effect.sync(() => {
      skipped += millis - now()
      for (const sleeper of Array.from(sleepers))
        if (sleeper.endMillis <= millis && sleepers.delete(sleeper)) sleeper.wake()
    })
  return { clock, skipTo }
})
