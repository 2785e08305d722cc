/**
 * A store by a third party, written with what the packages export. It logs all commits and forwards them to a store in
 * memory. It has no synchronous methods, so the engine uses it like a store over a network.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import * as InprocBackend from "@weft/backends/InprocBackend"

/** A new store for each Layer, as the suite asks for. */
export const layer = (log: Array<CommitRequest> = []): Layer.Layer<Backend> =>
  Layer.effect(
    Backend,
    Effect.map(Backend, (inner) =>
      Backend.of({
        capabilities: { ...inner.capabilities, name: "third party" },
        read: inner.read,
        commit: (requests) =>
          Effect.suspend(() => {
            log.push(...requests)
            return inner.commit(requests)
          }),
        changes: inner.changes,
        outcome: inner.outcome
      })
    )
  ).pipe(Layer.provide(InprocBackend.layer()))
