/**
 * Runs the node of replicated objects in a worker thread. It then responds to its cluster while your program blocks its
 * own thread. The program calls `make` or `layer`, and the module of the thread calls `serve`, with the same objects.
 *
 * Cost: two messages between the threads for each call. A `read` also copies the state, if it has changed since the last.
 */
import { parentPort, Worker } from "node:worker_threads"
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Record from "effect/Record"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { errorText } from "./core/clients/Replica.ts"
import { checkOptionNames } from "./core/knownOptions.ts"
import { inRealTime } from "./node/NodeRequests.ts"
import { OutcomeUnknown, RaftError, Stopped } from "./RaftError.ts"
import type { NodeStatus, RaftNode } from "./RaftNode.ts"
import type { Definitions, MakeOptions, Replicated } from "./Replicated.ts"
import { entryOf } from "./replicated/Declaration.ts"
import { handlesOf, type ObjectsNode } from "./replicated/handles.ts"
import { isSame } from "./replicated/Shape.ts"
import { startObjects } from "./replicated/startObjects.ts"
import type { FromThread, Request, Results, ToThread } from "./replicated/threadMessages.ts"

/** The module that runs a node in a thread, and the objects that it serves. */
export interface Options<Objects extends Definitions> {
  /** The module that calls `serve`. */
  readonly module: URL
  /** The same objects as in that module. */
  readonly objects: Objects
  /** Arguments for the module, such as the name of the node. It finds them in `process.argv`, starting at index 2. */
  readonly argv?: ReadonlyArray<string> | undefined
}

/**
 * The objects of a node in another thread. If the thread ends, pending commands fail with `OutcomeUnknown`, and later
 * ones with `Stopped`. A local read then returns the state that was read last. `changes` reads the state whenever it
 * has changed, so it skips those that were replaced meanwhile.
 */
export interface ReplicatedThread<Objects extends Definitions>
  extends Omit<Replicated<Objects>, "node">, Pick<RaftNode, "switchVersion" | "transfer"> {
  /**
   * Fetches `RaftNode.status` from the thread.
   *
   * - Errors: `RaftError` with the reason `Stopped` if the thread has ended.
   */
  readonly status: Effect.Effect<NodeStatus, RaftError>
  /**
   * Takes a snapshot and compacts the log now, as `RaftNode.compact` does.
   *
   * - Errors: `RaftError` with the reason `Stopped` if the thread has ended.
   */
  readonly compact: Effect.Effect<void, RaftError>
  /**
   * Waits until the thread has ended. Fails if the scope did not end it.
   *
   * - Errors: `RaftError` with the reason `Stopped`.
   */
  readonly stopped: Effect.Effect<void, RaftError>
}

/**
 * How long a thread may take to stop its node, in milliseconds. Then it is ended by force, even if it is still saving
 * its snapshot and `stopSnapshotTimeout` is longer.
 */
const stopMillis = 30_000

/** For each kind of request, the `operation` that its errors name. */
const operations: Readonly<globalThis.Record<Request["_tag"], RaftError["operation"]>> = {
  Start: "start",
  Send: "propose",
  Read: "read",
  Change: "read",
  Status: "read",
  Compact: "read",
  Drop: "propose",
  SwitchVersion: "propose",
  Transfer: "transfer"
}

/** The handle by which the main program sends requests to the node's worker thread. */
class Thread {
  /** The name of the node, once it has started. */
  id = "in a thread"
  readonly ended = Deferred.makeUnsafe<void, RaftError>()
  /** Whether the node has stopped because its state differs from that of the majority. */
  isWrong = false
  private readonly worker: Worker
  private readonly open = new Map<number, (message: FromThread | undefined) => void>()
  private lastNumber = 0
  private isStopping = false
  private failure: string | undefined

  constructor({ argv = [], module }: Options<Definitions>) {
    this.worker = new Worker(module, { argv: [...argv], name: "weft-raft-node" })
    this.worker.on("message", (message: FromThread) => {
      if (!("failure" in message)) return this.open.get(message.number)?.(message)
      this.failure ??= message.failure
      this.isWrong = message.isWrong
    })
    this.worker.on("error", (error) => (this.failure ??= errorText(error)))
    this.worker.on("exit", (code) => {
      if (!this.isStopping) this.failure ??= `it exited with code ${code}. Its module must call ReplicatedThread.serve`
      Deferred.doneUnsafe(this.ended, this.failure === undefined ? Effect.void : Effect.fail(this.stopped("start")))
      for (const resolve of this.open.values()) resolve(undefined)
    })
  }

  private stopped(operation: RaftError["operation"]): RaftError {
    const detail = `the thread of the node has ended: ${this.failure ?? "its scope was closed"}`
    return new RaftError({ node: this.id, operation, reason: new Stopped({ detail }) })
  }

  /**
   * Sends a request to the thread, and returns what `use` makes of the result. `use` runs as soon as the result
   * arrives, even if the caller was interrupted. `read` relies on that, because the thread sends each state only once.
   * A proposal is interrupted with its caller. The thread would otherwise retry it, also after the caller's next command.
   */
  ask<R extends Request, A>(request: R, use: (result: Results[R["_tag"]]) => A): Effect.Effect<A, RaftError> {
    const operation = operations[request._tag]
    const noReply = () =>
      operation === "propose"
        ? new RaftError({ node: this.id, operation, reason: new OutcomeUnknown({}) })
        : this.stopped(operation)
    return Effect.callback((resume) => {
      if (this.isStopping || Deferred.isDoneUnsafe(this.ended)) return resume(Effect.fail(this.stopped(operation)))
      const number = ++this.lastNumber
      this.open.set(number, (message) => {
        this.open.delete(number)
        if (message === undefined || "failure" in message) return resume(Effect.fail(noReply()))
        if ("error" in message) return resume(Effect.fail(Schema.decodeSync(RaftError)(message.error)))
        // The cast is right, because the thread returns the result that belongs to the request.
        resume(Effect.runSyncExit(Effect.sync(() => use(message.result as Results[R["_tag"]]))))
      })
      this.worker.postMessage({ number, request } satisfies ToThread)
      if (operation !== "propose") return
      return Effect.sync(() => {
        this.open.delete(number)
        this.worker.postMessage({ interrupt: number } satisfies ToThread)
      })
    })
  }

  readonly stop: Effect.Effect<void> = Effect.suspend(() => {
    this.isStopping = true
    this.worker.postMessage("stop" satisfies ToThread)
    const waited = Effect.timeoutOption(Effect.ignore(Deferred.await(this.ended)), stopMillis)
    return Effect.andThen(
      inRealTime(Effect.interruptible(waited)),
      Effect.promise(async () => void (await this.worker.terminate()))
    )
  })
}

/**
 * Starts a thread, and waits until its node has started. At the end of the scope, the node stops like any other, and
 * the thread ends. Fails with `Stopped` if the node can't start, or if the thread has different objects.
 */
export const make = Effect.fnUntraced(function* <const Objects extends Definitions>(
  options: Options<Objects>
): Effect.fn.Return<ReplicatedThread<Objects>, RaftError, Scope.Scope> {
  checkOptionNames("ReplicatedThread.make", options, { module: true, objects: true, argv: true })
  const thread = yield* Effect.acquireRelease(
    Effect.sync(() => new Thread(options)),
    ({ stop }) => stop
  )
  const { id, objects } = yield* thread.ask({ _tag: "Start" }, (started) => started)
  thread.id = id
  const copies = Record.map<string, Definitions[string], ReturnType<Definitions[string]["start"]>>(
    options.objects,
    ({ start }) => start()
  )
  // This thread encodes the payloads. With other objects than the node has, the node could not decode them.
  const other = Object.keys(copies).find((name) => !isSame(copies[name]!.declaration, entryOf(objects, name)))
  if (other !== undefined) {
    const detail = `the thread has no object "${other}", or a different one. Give \`make\` and \`serve\` the same objects`
    return yield* new RaftError({ node: id, operation: "start", reason: new Stopped({ detail }) })
  }
  const read: ObjectsNode["read"] = (object, consistency) => {
    const copy = copies[object]!
    const asked = thread.ask({ _tag: "Read", object, consistency }, (chunks) => {
      // No chunks mean that the state has not changed since the last read.
      if (chunks === undefined) return copy.state
      const restore = copy.restore()
      for (const chunk of chunks) restore.add(chunk)
      restore.finish()
      return copy.state
    })
    const orLastState = (error: RaftError) => (thread.isWrong ? Effect.die(error) : Effect.succeed(copy.state))
    return consistency === "local" ? Effect.catch(asked, orLastState) : asked
  }
  const stopped = Deferred.await(thread.ended)
  const changes: ObjectsNode["changes"] = (object) =>
    Stream.unfold(-1, (revision) =>
      Effect.flatMap(
        thread.ask({ _tag: "Change", object, revision }, (next) => next),
        (next) => Effect.map(read(object, "local"), (state) => [state, next] as const)
      )
    ).pipe(
      Stream.changesWith(Object.is),
      Stream.catch(() => Stream.fromEffectDrain(stopped))
    )
  const send: ObjectsNode["send"] = (mode, command) => thread.ask({ _tag: "Send", mode, command }, (outcome) => outcome)
  return {
    ...handlesOf(options.objects, { changes, id, read, send }),
    status: thread.ask({ _tag: "Status" }, (status) => status),
    compact: thread.ask({ _tag: "Compact" }, () => {}),
    drop: (object) => thread.ask({ _tag: "Drop", object }, () => {}),
    switchVersion: (version) => thread.ask({ _tag: "SwitchVersion", version }, () => {}),
    transfer: (to) => thread.ask({ _tag: "Transfer", to }, (leader) => leader),
    stopped
  }
})

/**
 * Runs a node in a thread as a service of your application, as `Replicated.layer` does in this thread.
 *
 * - Errors: `RaftError` with the reason `Stopped` if the node can't start, or the thread has different objects.
 */
export const layer = <Id, Objects extends Definitions>(
  service: Context.Key<Id, ReplicatedThread<Objects>>,
  options: Options<Objects>
): Layer.Layer<Id, RaftError> => Layer.effect(service, make(options))

/** Returns the function by which the thread handles the requests of the program (`replicated/threadMessages.ts`). */
const handlerOf = ({ changes, drop, machine, node, read, send }: Effect.Success<ReturnType<typeof startObjects>>) => {
  const sentStates = new Map<string, unknown>()
  const changedState = (object: string): Results["Read"] => {
    const instance = machine.instances.get(object)!
    const { state } = instance
    if (sentStates.has(object) && Object.is(sentStates.get(object), state)) return undefined
    // Each chunk is copied. It may be a view into a larger buffer, which `postMessage` would send whole, and which the
    // encoder may use again for the next chunk.
    const chunks = Array.from(instance.snapshot(), (chunk) => new Uint8Array(chunk))
    sentStates.set(object, state)
    return chunks
  }
  /**
   * Handles a request. The effect waits until the request can be served, and returns a function that makes the
   * result. The caller calls that function right before it sends the result, so the result can't be outdated by then.
   */
  return (request: Request): Effect.Effect<() => Results[Request["_tag"]], RaftError> => {
    switch (request._tag) {
      case "Start":
        return Effect.succeed(() => ({ id: node.id, objects: machine.agreement.own.objects }))
      case "Send":
        return Effect.map(send(request.mode, request.command), (outcome) => () => new Uint8Array(outcome))
      case "Read": {
        const { consistency, object } = request
        return Effect.as(read(consistency), () => changedState(object))
      }
      case "Change": {
        const instance = machine.instances.get(request.object)!
        const changed = Stream.filter(changes(request.object), () => instance.revision !== request.revision)
        return Effect.as(Stream.runHead(changed), () => instance.revision)
      }
      case "Status":
        return Effect.map(node.status, (status) => () => status)
      case "Compact":
        return Effect.as(node.compact, () => {})
      case "Drop":
        return Effect.as(drop(request.object), () => {})
      case "SwitchVersion":
        return Effect.as(node.switchVersion(request.version), () => {})
      case "Transfer":
        return Effect.map(node.transfer(request.to), (leader) => () => leader)
    }
  }
}

/**
 * Runs the node in the thread that `make` has started, until that stops it. Then ends the thread. Takes the options of
 * `Replicated.make`, or an effect that returns them, for example to open a `TcpTransport`.
 */
export const serve = async <E>(
  options:
    | Omit<MakeOptions<Definitions>, "stepped">
    | Effect.Effect<Omit<MakeOptions<Definitions>, "stepped">, E, Scope.Scope>
): Promise<never> => {
  const port = parentPort
  if (port === null)
    throw new Error("ReplicatedThread.serve works only in a thread that ReplicatedThread.make has started")
  const post = (message: FromThread): void => port.postMessage(message)
  let checks = { isWrong: false }
  const run = Effect.gen(function* () {
    const started = yield* startObjects(Effect.isEffect(options) ? yield* options : options)
    checks = started.machine.checks
    const handle = handlerOf(started)
    const fork = Effect.runForkWith(yield* Effect.context<never>())
    const running = new Map<number, Fiber.Fiber<void>>()
    const untilStop = Effect.callback<void>((resume) => {
      port.on("message", (message: ToThread) => {
        if (message === "stop") return resume(Effect.void)
        if ("interrupt" in message) return running.get(message.interrupt)?.interruptUnsafe()
        const { number, request } = message
        const handled = Effect.match(handle(request), {
          onSuccess: (result) => post({ number, result: result() }),
          onFailure: (error) => post({ number, error: Schema.encodeSync(RaftError)(error) })
        })
        // After a defect, the request has no reply, and its caller would wait forever. So the thread ends.
        const fiber = fork(Effect.catchDefect(handled, (defect) => Effect.sync(() => resume(Effect.die(defect)))))
        running.set(number, fiber)
        fiber.addObserver(() => running.delete(number))
      })
    })
    yield* Effect.raceFirst(untilStop, started.node.stopped)
  })
  const exit = await Effect.runPromiseExit(Effect.scoped(run))
  if (Exit.isFailure(exit)) post({ failure: errorText(Cause.squash(exit.cause)), isWrong: checks.isWrong })
  // In a worker thread, this ends only the thread.
  process.exit(0)
}
