/**
 * One node with its store, in its own process: `nodeWorker.ts ID LOG MEMBERS CONSISTENCY SERVER`. It starts at the first message of
 * its parent. It reports the port at which it listens, then that it is ready, and serves requests until it is killed.
 * If it has to stop by itself, it reports why.
 */
import { Cause, Context, Effect, Layer, type Scope } from "effect"
import type { Backend } from "@weft/domain/Backend"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { LogStorageError } from "@weft/raft/LogStorageError"
import * as TcpTransport from "@weft/raft/TcpTransport"
import * as RaftBackend from "../../../src/RaftBackend.ts"
import { type Done, type Operation, perform } from "./operations.ts"

export interface Request {
  readonly id: number
  readonly body: Operation | "status"
}

export interface Status {
  readonly isLeader: boolean
  readonly term: number
  /** False while parts of its log are corrupted or missing. */
  readonly isWhole: boolean
}

export type Response =
  | Done
  | { readonly _tag: "Status"; readonly status: Status }
  /** The operation had no effect. */
  | { readonly _tag: "Refused"; readonly message: string }
  | { readonly _tag: "Unknown" }
  /** An error that no fault explains. */
  | { readonly _tag: "Wrong"; readonly message: string }

/** `Unreadable`: the node does not start on its log. `NoLeader`: it found no leader in time. */
export type End = "Unreadable" | "NoLeader" | "Stopped"

export type NodeMessage =
  | { readonly _tag: "Loaded" }
  | { readonly _tag: "Listens"; readonly port: number }
  | { readonly _tag: "Ready"; readonly serverPort: number | undefined }
  | { readonly _tag: "Answered"; readonly id: number; readonly answer: Response }
  | { readonly _tag: "Ends"; readonly because: End; readonly message: string }

/** Serves the store of a node to clients. Returns the port. */
export type Serve = Effect.Effect<number, StoreError, Backend | Scope.Scope>

const [, , id = "", path = "", members = "{}", consistency, server = ""] = process.argv

const serve: Serve | undefined = server === "" ? undefined : (await import(server)).serve

process.on("disconnect", () => process.exit(1))

const tell = (told: NodeMessage): Effect.Effect<void> =>
  Effect.callback((resume) => void process.send!(told, () => resume(Effect.void)))

const end =
  (because: End) =>
  ({ message }: Error): Effect.Effect<never> =>
    Effect.andThen(
      tell({ _tag: "Ends", because, message }),
      Effect.sync(() => process.exit(1))
    )

const failed = ({ message, reason }: StoreError): Response => {
  if (reason._tag === "Unavailable" || reason._tag === "Closed") return { _tag: "Refused", message }
  return reason._tag === "CommitUnknown" ? { _tag: "Unknown" } : { _tag: "Wrong", message }
}

const started = Effect.callback<void>((resume) => {
  process.once("message", () => resume(Effect.void))
  process.send!({ _tag: "Loaded" } satisfies NodeMessage)
})

const openStore = Effect.gen(function* () {
  yield* started
  const transport = yield* TcpTransport.make({ listen: "127.0.0.1:0" })
  yield* tell({ _tag: "Listens", port: Number(transport.address.split(":")[1]) })
  return yield* RaftBackend.make({
    id,
    path,
    members: JSON.parse(members),
    transport,
    consistency: consistency === "quorum" ? "quorum" : "linearizable",
    // Small, so that snapshots are made and sent all the time.
    raftLimits: { snapshotEntries: 2000, keepEntries: 500 }
  })
})

const isUnreadable = (error: Error): boolean =>
  "reason" in error && error.reason instanceof Error && LogStorageError.is(error.reason.cause)

const main = Effect.gen(function* () {
  const backend = yield* Effect.tapError(openStore, (error) =>
    end(isUnreadable(error) ? "Unreadable" : "NoLeader")(error)
  )
  const { node } = Context.get(backend, RaftBackend.Replica)
  const store = yield* Layer.build(Store.layer(Layer.succeedContext(backend)))
  const status = Effect.map(node.status, ({ corrupted, recoverTo, role, term }): Response => ({
    _tag: "Status",
    status: { isLeader: role === "leader", term, isWhole: corrupted.length + recoverTo === 0 }
  }))
  const respond = (body: Request["body"]): Effect.Effect<Response, never, Store> =>
    body === "status"
      ? status
      : perform(body).pipe(
          Effect.map((done): Response => done),
          Effect.catch((error) => Effect.succeed(failed(error))),
          Effect.catchCause((cause) => Effect.succeed<Response>({ _tag: "Wrong", message: Cause.pretty(cause) }))
        )
  process.on("message", ({ body, id }: Request) =>
    Effect.runForkWith(store)(Effect.flatMap(respond(body), (answer) => tell({ _tag: "Answered", id, answer })))
  )
  const serverPort = serve === undefined ? undefined : yield* Effect.provideContext(serve, backend)
  yield* tell({ _tag: "Ready", serverPort })
  yield* Effect.catch(node.stopped, end("Stopped"))
})

await Effect.runPromise(Effect.scoped(main))
