/** A Raft store whose nodes are all in this process. */
import { Context, Effect, type Scope } from "effect"
import type { Backend } from "@weft/domain/Backend"
import type { StoreError } from "@weft/domain/StoreError"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import { useLatestRules } from "../../src/internal/raft/useLatestRules.ts"
import { make, type Options, Replica } from "../../src/RaftBackend.ts"

/** Starts the nodes, and returns the store of each. `at` gives a node its own options, such as a path. */
export const makeCluster = (
  ids: ReadonlyArray<string>,
  at: (id: string) => Partial<Options> = () => ({})
): Effect.Effect<ReadonlyArray<Context.Context<Backend | Replica>>, StoreError, Scope.Scope> => {
  const members = Object.fromEntries(ids.map((id) => [id, id]))
  const transport = new LocalNetwork()
  const nodes = Effect.forEach(ids, (id) => make({ transport, members, ...at(id), id }), { concurrency: "unbounded" })
  // Each node has tried to switch to the latest rules, but perhaps before the last node had started.
  return Effect.tap(nodes, ([first]) =>
    Effect.ignore(
      Effect.retry(useLatestRules(Context.get(first!, Replica).node), {
        while: ({ reason }) => reason._tag === "Refused"
      })
    )
  )
}
