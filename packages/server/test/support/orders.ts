/** The worker of the workflow in `orderApi.ts`. An order reserves an item, and then waits for a decision. */
import { hash } from "node:crypto"
import { Effect, Layer, Schema } from "effect"
import { ClusterSchema } from "effect/cluster"
import { WebCrypto } from "effect/crypto/WebCrypto"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { DCounter, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Decided, Order, Refused } from "./orderApi.ts"

/** How often each step of each order has committed. */
export const steps = DCounter.byKey("steps", { key: Schema.Tuple([Schema.String, Schema.String]) })

const step = (key: string, name: string) =>
  Activity.make({ name, execute: Effect.orDie(steps.add([key, name], 1)) }).annotate(
    ClusterSchema.WithTransaction,
    true
  )

/** The decision "no" gives the error of the workflow, and "bug" a defect. */
export const orderWorker = Order.toLayer(
  Effect.fnUntraced(function* ({ cents, key }) {
    yield* Workflow.withCompensation(step(key, "reserve"), () => step(key, "release"))
    const decision = yield* DurableDeferred.await(Decided)
    if (decision === "bug") return yield* Effect.die(new Error("the password is hunter2"))
    return decision === "no" ? yield* new Refused({ at: new Date(7) }) : { cents, decision }
  })
)

const digest = async (_: unknown, bytes: Uint8Array) => Uint8Array.from(hash("sha256", bytes, "buffer")).buffer

/** The id of an execution comes from Web Crypto, whose threads don't keep simulated time. Workflows use only `digest`. */
export const layerInstantCrypto = Layer.succeed(WebCrypto, {
  subtle: { digest }
} as unknown as typeof WebCrypto.Service)

/** A process of a simulation, with a workflow engine. */
export const engineOn = (backend: Backend["Service"], options?: WeftWorkflow.Options) =>
  Layer.merge(
    Layer.provideMerge(WeftWorkflow.layer(options), Store.layer(Layer.succeed(Backend, backend))),
    layerInstantCrypto
  )
