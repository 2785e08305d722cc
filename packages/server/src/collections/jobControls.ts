/** Pauses a job queue and changes its limits over RPC. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { Controls, inMillis, type QueueControls } from "@weft/domain/internal/client"
import type { Remote } from "../client/Remote.ts"
import { type Caller, rpc } from "./Kind.ts"

const maybe = <S extends Schema.Constraint>(schema: S) => Schema.optional(Schema.NullOr(schema))

export const controlsTable = (h: QueueControls<any>) => ({
  pause: rpc("write", {}, Schema.Void, () => h.pause),
  resume: rpc("write", {}, Schema.Void, () => h.resume),
  hold: rpc("write", { millis: Schema.Number }, Schema.Void, (p) => h.hold(p.millis)),
  setLimits: rpc(
    "write",
    { maxActive: maybe(Schema.Number), rateLimit: maybe(Schema.Struct({ max: Schema.Number, per: Schema.Number })) },
    Schema.Void,
    (p) => h.setLimits(p)
  ),
  controls: rpc("read", {}, Controls, () => h.controls)
})

export const controlsHandle = (send: Caller<ReturnType<typeof controlsTable>>["send"]): QueueControls<Remote> => ({
  pause: send("pause", {}),
  resume: send("resume", {}),
  hold: (duration) => Effect.flatMap(inMillis("The time of a hold", duration), (millis) => send("hold", { millis })),
  setLimits: ({ maxActive, rateLimit }) =>
    rateLimit
      ? Effect.flatMap(inMillis("The period of a rateLimit", rateLimit.per), (per) =>
          send("setLimits", { maxActive, rateLimit: { max: rateLimit.max, per } })
        )
      : send("setLimits", { maxActive, rateLimit }),
  controls: send("controls", {})
})
