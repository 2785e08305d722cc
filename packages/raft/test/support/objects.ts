/** Clusters of replicated objects in one process. */
import { Effect, Exit, Schema, Scope } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { layer, MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as Replicated from "../../src/Replicated.ts"
import { ignoringStalls } from "./stalls.ts"

export const ids = ["a", "b", "c"]

/** Shorter than the default, so that tests need not wait long for an election. */
const tickInterval = 20

type Options = Omit<Replicated.MakeOptions<Replicated.Definitions>, "id" | "objects" | "storage" | "transport">

/** Starts a node of the cluster a, b, c. */
export const startNode = <const Objects extends Replicated.Definitions>(
  id: string,
  objects: Objects,
  {
    disk = new MemoryDisk(id),
    transport,
    ...options
  }: Partial<Options> & {
    readonly transport: LocalNetwork
    readonly disk?: MemoryDisk
  }
) =>
  Replicated.make({
    id,
    objects,
    storage: layer(disk),
    transport,
    tickInterval,
    // Long enough for a busy machine.
    leaderWaitTimeout: 60_000,
    members: Object.fromEntries(ids.map((id) => [id, id])),
    ...options
  })

/** Starts three nodes with the same objects. */
export const startThree = <const Objects extends Replicated.Definitions>(
  objects: Objects,
  options: Partial<Options> & { readonly transport?: LocalNetwork } = {}
) => {
  const transport = new LocalNetwork()
  return ignoringStalls(Effect.forEach(ids, (id) => startNode(id, objects, { transport, ...options })))
}

/** A node that a test can stop and start again from its disk. */
export const restartable = Effect.fnUntraced(function* (
  id: string,
  transport: LocalNetwork,
  options: Partial<Options> = {}
) {
  const disk = new MemoryDisk(id)
  let scope = yield* Scope.make()
  const stop = Effect.suspend(() => Scope.close(scope, Exit.void))
  yield* Effect.addFinalizer(() => stop)
  const start = <const Objects extends Replicated.Definitions>(objects: Objects, once: Partial<Options> = {}) =>
    Effect.gen(function* () {
      yield* stop
      scope = yield* Scope.make()
      return yield* Scope.provide(startNode(id, objects, { transport, disk, ...options, ...once }), scope)
    })
  return { start, stop }
})

/** A node that is the only member. Each start first stops the previous instance. */
export const soleNode = (options: Partial<Options> = {}) =>
  restartable("a", new LocalNetwork(), { members: { a: "a" }, tickInterval: 2, ...options })

/** Strings to which Effect gives one hash. */
export const COLLIDING = ["nnc", "nOb", "Aac"]

/** Releases of an account whose payments cost a fee. A release that `canClose` has another declaration. */
export const accountWith = (fee: number, canClose = false) => ({
  account: Replicated.define({
    state: Schema.Int,
    initial: 1000,
    commands: { pay: { payload: Schema.Int }, ...(canClose && { close: {} }) },
    apply: { pay: (self, amount) => void (self.state -= amount + fee), close: (self) => void (self.state = 0) }
  })
})
