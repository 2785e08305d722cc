import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "@weft/domain/Backend"
import { forwarding } from "@weft/domain/internal"

/**
 * Replaces `Backend` by one that follows its store when that moves to a new location. A move leaves a *fence* in the
 * old location, a cell that writers must check. Clients of a server don't check it, and users may not even read it. So
 * each server needs this below all its other wrappers. Each call makes a Layer of its own, because servers may have
 * different stores.
 */
export const layerForwarding = (): Layer.Layer<Backend, never, Backend> =>
  Layer.effect(Backend, Effect.flatMap(Backend, forwarding))
