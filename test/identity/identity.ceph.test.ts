/**
 * Runs `law.ts` on Ceph: a process must notice if its store is replaced by another one, or by an older copy. A small
 * store has all its data in its head object, so the test copies only that.
 */
import { Effect } from "effect"
import * as CephBackend from "@weft/backends/CephBackend"
import { HeadObject } from "../../packages/backends/src/internal/ceph/Head.ts"
import { copyOfHead, objects, restoreHead } from "../../packages/backends/test/ceph/objects.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { identityLaw } from "./law.ts"

const copy = Effect.fnUntraced(function* (from: CephBackend.Options, to: CephBackend.Options) {
  yield* restoreHead(yield* objects(to), yield* copyOfHead(yield* objects(from)))
})

onCeph("Ceph", ({ fresh }) => {
  const site = Effect.sync(() => {
    const [here, there] = [fresh(), fresh()]
    const next = { open: CephBackend.layer(there), takeOver: copy(there, here) }
    return {
      open: CephBackend.layer(here),
      fresh: Effect.succeed(next),
      copy: Effect.as(copy(here, there), next),
      empty: Effect.flatMap(objects(here), (raw) => Effect.promise(() => raw.delete(HeadObject.object)))
    }
  })
  identityLaw("ceph", site)
})
