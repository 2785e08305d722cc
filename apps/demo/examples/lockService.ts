/**
 * A lock service: `node lockService.ts [store] [port]`. Each connection is a client that locks paths with lines of
 * text, for example through `nc localhost PORT`:
 *
 *     write /a/b /c      waits, then prints "granted" and a fencing token
 *     read /a            the same; one request at a time per connection
 *     release            releases the locks
 *     who                prints the holders and waiters as a tree, then an empty line
 *
 * When a client disconnects, its locks are released. Services on the same file work as one service. If one of them
 * dies, its clients' locks are released after its lease has expired.
 */
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import * as NodeSocketServer from "@effect/platform-node/NodeSocketServer"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Queue from "effect/Queue"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as Socket from "effect/socket/Socket"
import * as Backends from "@weft/backends/Backends"
import * as Lock from "@weft/domain/Lock"
import { Store } from "@weft/domain/Store"

/** Lines that a client may send in advance. Then it has to wait. */
const MAX_LINES_AHEAD = 64

const tree = Lock.make("service")

const client = Effect.fn("client")(function* (socket: Socket.Socket, owner: string) {
  const { write } = yield* socket.writer
  const say = (text: string) => write(`${text}\n`)
  let held: Scope.Closeable | undefined
  const release = Effect.suspend(() => {
    const scope = held
    held = undefined
    return scope === undefined ? Effect.void : Scope.close(scope, Exit.void)
  })
  yield* Effect.addFinalizer(() => release)

  const take = Effect.fnUntraced(function* (claims: Lock.Claims) {
    if (held !== undefined) return yield* say("error: release first")
    const scope = (held = yield* Scope.make())
    const lock = yield* Scope.provide(tree.request(claims, { owner }).scoped, scope)
    // The service cannot take the lock back from the client's program. It can only report the loss.
    const loss = Effect.catchTag(lock.guard(Effect.never), "LockError", () => say("lost"))
    yield* Effect.forkIn(loss, scope)
    yield* say(`granted ${lock.token}`)
  })

  const respond = (line: string) => {
    const [verb, ...paths] = line.trim().split(/\s+/)
    switch (verb) {
      case "read":
        return take({ read: paths })
      case "write":
        return take({ write: paths })
      case "release":
        return Effect.andThen(release, say("released"))
      case "who":
        return Effect.flatMap(tree.status, (all) => say(`${Lock.render(all)}\n`))
      default:
        return say("error: read PATH..., write PATH..., release or who")
    }
  }

  // Keep reading while a line is processed, to notice when a waiting client disconnects.
  const lines = yield* Queue.bounded<string>(MAX_LINES_AHEAD)
  const reading = Socket.toStream(socket).pipe(
    Stream.decodeText(),
    Stream.splitLines,
    Stream.runForEach((line) => Queue.offer(lines, line))
  )
  const responding = Effect.forever(
    Effect.flatMap(Queue.take(lines), respond).pipe(
      Effect.catchTags({
        LockError: (error) => Effect.andThen(release, say(`error: ${error.message}`)),
        StoreError: (error) => Effect.andThen(release, say(`error: ${error.message}`))
      })
    )
  )
  yield* Effect.raceFirst(reading, responding)
}, Effect.scoped)

const service = (port: number) =>
  Effect.gen(function* () {
    const server = yield* NodeSocketServer.make({ port, host: "127.0.0.1" })
    let clients = 0
    const { address } = server
    yield* Console.log(`listening on ${"port" in address ? address.port : "a path"}`)
    return yield* server.run((socket) =>
      // Treat a broken connection like a client that disconnects.
      Effect.ignore(client(socket, `client ${++clients} of process ${process.pid}`))
    )
  })

const [, , store = "memory", port = "0"] = process.argv
NodeRuntime.runMain(Effect.scoped(service(Number(port))).pipe(Effect.provide(Store.layer(Backends.layer(store)))))
