/**
 * Makes a call of any RPC, observes how it ends and what it stores, and checks these laws:
 *
 * - A call is denied if and only if its role lacks what `table.ts` requires.
 * - A denied call stores nothing, unless its caller may write to that member.
 * - A role that may not write changes only sessions, and one that may not read sees no data.
 */
import { inspect } from "node:util"
import { Cause, Effect, Exit, Option, Schema, Stream } from "effect"
import type * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcGroup from "effect/rpc/RpcGroup"
import type { Backend } from "@weft/domain/Backend"
import { format } from "@weft/domain/core/keys/KeyDecode"
import { isDenial } from "@weft/domain/internal/errors"
import { hasNoSession } from "../../packages/server/src/protocol/calls/sessionHeaders.ts"
import { canary } from "../hostile/world.ts"
import type { Need, Role } from "./table.ts"

/** Returns a payload with the `given` fields. Each other required field gets the first of `values` that fits. */
export const payloadOf = (
  fields: Schema.Struct.Fields,
  given: Readonly<Record<string, unknown>>,
  values: ReadonlyArray<unknown>
): object => {
  const entries = Object.entries(fields).flatMap(([name, schema]) => {
    const fits = Schema.is(schema as Schema.Top)
    if (name in given && fits(given[name])) return [[name, given[name]]]
    if (schema.ast.context?.isOptional === true) return []
    const index = values.findIndex((value) => fits(value))
    if (index < 0) throw new Error(`No value fits the field "${name}". Add one`)
    return [[name, values[index]]]
  })
  return Object.fromEntries(entries)
}

type AnyCall = Effect.Effect<unknown, unknown> | Stream.Stream<unknown, unknown>
type Send = (tag: string, payload: unknown, options?: { readonly headers: object }) => AnyCall

/** Returns two clients without retries. `sendJson` takes any JSON as the payload of any call. */
export const clientsOf = Effect.fnUntraced(function* (rpcs: ReadonlyArray<Rpc.AnyWithProps>) {
  const make = (all: ReadonlyArray<Rpc.Any>) =>
    // The casts are right, because the tests choose tags and payloads at run time.
    Effect.map(
      RpcClient.make(RpcGroup.make(...(all as ReadonlyArray<never>)), { flatten: true, disableTracing: true }),
      (client) => client as unknown as Send
    )
  // The cast is right, because `Rpc.make` has made each of them.
  const withJson = rpcs.map((rpc) => (rpc as unknown as Rpc.Rpc<string>).setPayload(Schema.Json))
  return { send: yield* make(rpcs), sendJson: yield* make(withJson) }
})

interface Observed {
  /** `malformed`: the server could not read the payload. `served`: any other end, or a wait. */
  readonly end: "denied" | "malformed" | "served"
  /** The result or the error. */
  readonly text: string
  readonly seesData: boolean
  /** The keys that have changed meanwhile. */
  readonly changed: ReadonlyArray<string>
}

const endOf = (exit: Exit.Exit<unknown, unknown>, text: string): Observed["end"] => {
  // A raw commit is refused in its reply.
  if (Exit.isSuccess(exit)) return text.includes("reason: 'Denied'") ? "denied" : "served"
  const error = Cause.squash(exit.cause)
  if (isDenial(error) && !hasNoSession(error)) return "denied"
  return Cause.hasDies(exit.cause) || text.includes("'Outdated'") ? "malformed" : "served"
}

/** Runs an effect, and also returns the keys that the commits of a store have changed meanwhile. */
const withChanges = Effect.fnUntraced(function* <A>(store: Backend["Service"], effect: Effect.Effect<A>) {
  const version = Effect.map(store.read({ keys: [], ranges: [] }), (reply) => reply.version)
  const [from, result, to] = [yield* version, yield* effect, yield* version]
  if (from === to) return { result, changed: [] }
  const commits = yield* store.changes({ from, values: false }).pipe(
    Stream.takeUntil((change) => change._tag === "Gap" || change.version >= to),
    Stream.runCollect
  )
  const keys = commits.flatMap((change) => (change._tag === "Commit" ? change.changes.map(({ key }) => key) : []))
  // A process writes its report by a timer, whatever its clients do.
  return { result, changed: keys.map((key) => format(key)).filter((key) => !key.startsWith('(null, "report"')) }
})

/** Runs a call, or a stream up to its first element. */
export const observe = Effect.fnUntraced(function* (
  store: Backend["Service"],
  call: AnyCall,
  maxWaitMillis = Infinity
) {
  const first: Effect.Effect<unknown, unknown> = Stream.isStream(call) ? Stream.runHead(call) : call
  const limited = Effect.map(Effect.timeoutOption(first, maxWaitMillis), Option.getOrUndefined)
  const { changed, result: exit } = yield* withChanges(store, Effect.exit(limited))
  const shown = Exit.isSuccess(exit) ? exit.value : Cause.squash(exit.cause)
  const text = inspect(shown, { depth: 9, breakLength: Infinity })
  return { end: endOf(exit, text), text, seesData: text.includes(canary), changed } satisfies Observed
})

/** Returns the laws that a call has broken. No role is denied a call of a member that it may write. */
export const violationsOf = (role: Role, need: Need, isMalformed: boolean, observed: Observed): Array<string> => {
  const { changed, end, seesData, text } = observed
  const isAllowed = role.meets.includes(need)
  const foreign = changed.filter((key) => !(role.meets.includes("session") && key.startsWith('(null, "session"')))
  return [
    // A malformed call may be refused for either reason, but is never served to a role that lacks the permission.
    !isAllowed && (isMalformed ? end === "served" : end !== "denied") && "is not denied",
    isAllowed && !isMalformed && end !== "served" && "is not served",
    end === "denied" && changed.length > 0 && `is denied, but changes ${changed}`,
    !role.meets.includes("write") && foreign.length > 0 && `changes ${foreign}`,
    !role.meets.includes("read") && seesData && "shows data"
  ].flatMap((violation) => (violation === false ? [] : `${violation}: ${text.slice(0, 200)}`))
}
