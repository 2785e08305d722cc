/** Processes that both start and run executions, as eager starts need. Use them in simulated time. */
import { type Context, Effect, Exit, Layer, Schema, Scope, Stream } from "effect"
import { Workflow } from "effect/workflow"
import type { Backend } from "../../../../src/backend/Backend.ts"
import { storeError } from "../../../../src/backend/errors.ts"
import * as StoreError from "../../../../src/backend/StoreError.ts"
import type { CommitRequest } from "../../../../src/core/commits/Commit.ts"
import { format } from "../../../../src/core/keys/KeyDecode.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { openProcess, remote, type Route } from "../../../support/FarStore.ts"
import type { WorkflowCode } from "../laws.ts"

/** The payload also says how the execution is scheduled. */
const Payload = Schema.Struct({
  key: Schema.String,
  data: Schema.optionalKey(Schema.Any),
  scheduling: Schema.optionalKey(Schema.Any)
})
export type Payload = typeof Payload.Type

export const Eager = WeftWorkflow.withScheduling(
  Workflow.make("Eager", {
    payload: Payload,
    success: Schema.Any,
    error: Schema.Any,
    idempotencyKey: ({ key }) => key
  }),
  ({ scheduling }) => scheduling ?? {}
)

/** It has a worker of its own, which is not busy with the parent. */
export const EagerChild = Workflow.make("EagerChild", {
  payload: Payload,
  success: Schema.Any,
  error: Schema.Any,
  idempotencyKey: ({ key }) => key
})

export const noReply = storeError(new StoreError.CommitUnknown({ message: "No reply", client: "", sequence: 0 }))

const sets = ({ writes }: CommitRequest, part: string): boolean =>
  writes.some((write) => write._tag === "Set" && format(write.key).includes(part))

export const isEagerStart = (request: CommitRequest): boolean => sets(request, '"active"') && sets(request, '"start"')

type Call = ReturnType<Backend["Service"]["commit"]>

export interface NodeOptions extends WeftWorkflow.Options {
  readonly route?: Route
  /** Provides the worker with services that the callers lack. */
  readonly services?: Layer.Layer<never>
  /** Whether `body` is also the code of `EagerChild`. */
  readonly runsChildren?: boolean
}

/** Starts a process with a worker. Executions whose keys begin with "warm" do nothing, and the others run `body`. */
export const openNode = Effect.fnUntraced(function* (
  server: Backend["Service"],
  body: (payload: Payload) => WorkflowCode,
  { route, runsChildren, services = Layer.empty, ...options }: NodeOptions = {}
) {
  const state = {
    /** How many commits with eager starts the store has accepted. */
    eagerStarts: 0,
    /** Wraps each commit in the store. */
    around: (commit: Call, _isEagerStart: boolean, _startsChild?: boolean): Call => commit,
    /** Delays the changes of which the store notifies this process. */
    beforeChange: Effect.void
  }
  const commit: typeof server.commit = (requests) => {
    const counted = Effect.map(server.commit(requests), (replies) => {
      state.eagerStarts += requests.filter((it, i) => replies[i]!._tag === "Committed" && isEagerStart(it)).length
      return replies
    })
    return state.around(
      counted,
      requests.some(isEagerStart),
      requests.some((it) => sets(it, '"parents"'))
    )
  }
  const changes: typeof server.changes = (request) => Stream.tap(server.changes(request), () => state.beforeChange)
  const { run: inStore } = yield* openProcess(remote({ ...server, commit, changes }, route))
  const scope = yield* Effect.scope
  const engine = yield* inStore(Layer.buildWithScope(WeftWorkflow.layer({ grace: 0, ...options }), scope))
  const run = <A, E>(self: Effect.Effect<A, E, any>) =>
    inStore(Effect.provideContext(self, engine as Context.Context<any>))
  const worker = Eager.toLayer((it) =>
    it.key.startsWith("warm") ? Effect.succeed(null) : Effect.map(body(it), (result) => result ?? null)
  )
  const workerScope = yield* Scope.fork(scope)
  yield* run(Layer.buildWithScope(Layer.provide(worker, services), workerScope))
  if (runsChildren) yield* run(Layer.buildWithScope(EagerChild.toLayer(body), workerScope))
  return Object.assign(state, {
    run,
    stop: Scope.close(workerScope, Exit.void),
    start: (key: string, rest?: Omit<Payload, "key">) => run(Eager.execute({ key, ...rest }, { discard: true })),
    execute: (key: string, rest?: Omit<Payload, "key">) => run(Eager.execute({ key, ...rest }))
  })
})
export type Node = Effect.Success<ReturnType<typeof openNode>>
