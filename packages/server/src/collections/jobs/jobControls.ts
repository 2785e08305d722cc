/**
 * The part of a job queue's table and client handle (`jobs.ts`) that pauses the queue or one of its groups, and changes
 * its limits.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { DJobs, JobGroup, Limits } from "@weft/domain/DJobs"
import {
  Controls,
  inMillis,
  JobSchemas,
  limitOptionNames,
  type QueueControls,
  requireKnownOptions,
  withoutPause
} from "@weft/domain/internal/client"
import type { Remote } from "../../client/Remote.ts"
import { type Stub, rpc } from "../Kind.ts"

const optionalOrNull = <S extends Schema.Constraint>(schema: S) => Schema.optional(Schema.NullOr(schema))

/** A rate limit, with its period in milliseconds. */
export const SentRate = Schema.Struct({ max: Schema.Number, per: Schema.Number })

export const sentRate = ({ max, per }: NonNullable<Limits["rateLimit"]>) =>
  Effect.map(inMillis("The period of a rateLimit", per), (per) => ({ max, per }))

/** Without a group, a call is for the whole queue. */
const target = { group: Schema.optional(Schema.String) }

export const controlsTable = (h: QueueControls<any> & Pick<DJobs<unknown, unknown, any>, "group">) => {
  const targetOf = ({ group }: { readonly group?: string | undefined }) => (group === undefined ? h : h.group(group))
  return {
    pause: rpc("write", target, Schema.Void, (p) => targetOf(p).pause),
    resume: rpc("write", target, Schema.Void, (p) => targetOf(p).resume),
    hold: rpc("write", { ...target, millis: Schema.Number }, Schema.Void, (p) => targetOf(p).hold(p.millis)),
    setLimits: rpc(
      "write",
      { ...target, maxActive: optionalOrNull(Schema.Number), rateLimit: optionalOrNull(SentRate) },
      Schema.Void,
      (p) => targetOf(p).setLimits({ maxActive: p.maxActive, rateLimit: p.rateLimit })
    ),
    controls: rpc("read", target, Controls, (p) => targetOf(p).controls),
    groupCounts: rpc("read", { group: Schema.String }, JobSchemas.GroupCounts, (p) => h.group(p.group).counts)
  }
}

type Send = Stub<ReturnType<typeof controlsTable>>["send"]

const controlsOf = (send: Send, group: string | undefined): QueueControls<Remote> => ({
  pause: send("pause", { group }),
  resume: send("resume", { group }),
  hold: (duration) =>
    Effect.flatMap(inMillis("The duration of a hold", duration), (millis) => send("hold", { group, millis })),
  setLimits: (limits) => {
    const { maxActive, rateLimit } = limits
    return Effect.andThen(
      requireKnownOptions("`setLimits`", withoutPause(limits), limitOptionNames),
      rateLimit
        ? Effect.flatMap(sentRate(rateLimit), (rateLimit) => send("setLimits", { group, maxActive, rateLimit }))
        : send("setLimits", { group, maxActive, rateLimit })
    )
  },
  controls: send("controls", { group })
})

export const controlsHandle = (send: Send) => ({
  ...controlsOf(send, undefined),
  // A key that is `undefined` must not pause the whole queue. So it is sent as `null`, which the call's Schema rejects.
  group: (group: string): JobGroup<Remote> => ({
    ...controlsOf(send, group ?? null),
    counts: send("groupCounts", { group })
  })
})
