/**
 * Runs the `onDead` of a client's worker. A client has no transactions, so it claims a death for a while, runs the
 * handler, and then removes the death. If it fails or dies in between, the death is due again after its claim.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { Death, type JobsForClients } from "@weft/domain/internal"
import {
  type AnyPolicy,
  causeWithoutSecrets,
  logOnFailure,
  onDeadMillis,
  withoutPromise
} from "@weft/domain/internal/client"
import { isOutage } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { omittable, type Wire } from "../../protocol/Wire.ts"
import { rpc, type Stub } from "../Kind.ts"
import { leasing, Needs } from "../leases/exchanges.ts"
import { connectionStateOf } from "../leases/remoteHandlers.ts"
import type { SchemaDigest } from "../leases/SchemaDigest.ts"

export const deathsTable = <A>(h: { readonly forClients: JobsForClients<A, any> }, value: Wire<A>) => ({
  /** Makes all processes record deaths, and removes the one that the client has handled. */
  noteDeaths: rpc("write", { handled: omittable(Death) }, Schema.Void, (p) => h.forClients.deaths.note(p.handled)),
  /** Waits until a death is due, and claims it. It has no `value` if the server can't read that. */
  claimDeath: rpc(
    "wait",
    { fields: omittable(Schema.Int) },
    Schema.Option(Schema.Struct({ death: Death, value: Schema.Option(value), needs: Needs })),
    (p) => h.forClients.deaths.claim(p.fields),
    leasing
  )
})

/** Runs `onDead` for each death while `worker` runs. */
export const withOnDead = <A>(
  { connection, name, send }: Pick<Stub<ReturnType<typeof deathsTable<A>>>, "connection" | "name" | "send">,
  schema: SchemaDigest,
  label: string,
  onDead: AnyPolicy["onDead"],
  worker: Effect.Effect<never, StoreError, any>
): Effect.Effect<never, StoreError, any> => {
  // The worker refuses any other value.
  if (typeof onDead !== "function") return worker
  const { isClosing, outages } = connectionStateOf(connection)
  const despiteOutages = <C>(call: Effect.Effect<C, StoreError, any>) =>
    Effect.flatMap(outages, (all) => all.retry(call, isOutage))
  const note = (handled?: Death) => despiteOutages(send("noteDeaths", { handled }))
  const warn = (what: string, cause: Cause.Cause<unknown>) =>
    Effect.logWarning(`${label}: \`onDead\` failed for ${what}. It runs again later`, causeWithoutSecrets(cause))
  const next = Effect.flatMap(despiteOutages(send("claimDeath", { fields: schema.fields.digest })), (claimed) => {
    if (Option.isNone(claimed)) return note()
    const { death, needs, value } = claimed.value
    const handled = Effect.flatMap(
      Effect.fromOption(value, () => "The server can't read the job's value"),
      (known) => schema.whyNotToRun(name, needs) ?? withoutPromise("handler", onDead(known, { ...death.job }))
    )
    return Effect.matchCauseEffect(Effect.timeout(handled, onDeadMillis), {
      onSuccess: () => note(death),
      onFailure: (cause) => warn(`job ${JSON.stringify(death.job.id)}`, cause)
    })
  }).pipe(
    Effect.catchIf(
      ({ reason }) => reason._tag === "Undecodable",
      (error) => warn("a job that this client can't read", Cause.fail(error))
    )
  )
  const logged = <C>(self: Effect.Effect<C, StoreError, any>) => logOnFailure(label, self, isClosing)
  return Effect.andThen(logged(note()), Effect.raceFirst(worker, logged(Effect.forever(next))))
}
