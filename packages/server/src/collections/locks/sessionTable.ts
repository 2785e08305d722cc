/** The calls that open, renew and close the session of a client (`client/ClientSession.ts`). Each store has them. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import { Name, RequestKind, sessionsTag } from "../../protocol/calls/sessionHeaders.ts"
import { Identified } from "../../protocol/store/storeIdentity.ts"
import { omittable } from "../../protocol/Wire.ts"
import { type Member, rpc, type ServerCall } from "../Kind.ts"
import { RequestId } from "./fields.ts"

/**
 * The options of session calls and of lock releases. These are idempotent, check permissions by themselves, and are not
 * refused under overload.
 */
export const keepAlive = { runs: "standalone", permission: "own", isKeepAlive: true } as const

const Opened = Schema.Struct({ version: Schema.Int, leaseMillis: Schema.Finite })
const State = Schema.Literals(["open", "gone", "outdated"])

const sessionTable = () => ({
  /** See `protocol/store/storeIdentity.ts`. */
  identity: rpc("read", {}, Identified, (_, { sessions }) => sessions.identity, keepAlive),
  /** `owner` is the client's `Sessions.Owner`. The session keeps only its first `maxNameLength` characters. */
  open: rpc(
    "read",
    { session: Name, leaseMillis: omittable(Schema.Number), owner: omittable(Schema.String) },
    Opened,
    (p, { sessions }) => sessions.open(p.session, p.leaseMillis, p.owner),
    keepAlive
  ),
  renew: rpc(
    "read",
    { session: Name, version: Schema.Int },
    State,
    (p, { sessions }) => sessions.renew(p.session, p.version),
    keepAlive
  ),
  /** `isStopped`: the client shuts down gracefully, so its jobs and items lose no attempt. */
  close: rpc(
    "read",
    { session: Name, isStopped: Schema.optional(Schema.Boolean) },
    Schema.Void,
    (p, { sessions }) => sessions.close(p.session, p.isStopped),
    keepAlive
  )
})

/**
 * Ends a request for a lock, whether it is granted, is waiting, or has not reached the server yet. The client sends it
 * after every request.
 */
export const releaseCall = () =>
  rpc("read", { kind: RequestKind, id: RequestId }, Schema.Void, (p, { locks }) => locks.release([p]), {
    ...keepAlive,
    runAll: (all, { locks }) => Effect.as(locks.release(all), all.map(Exit.succeed))
  })

type Handler<F> = F extends (payload: infer P) => infer Result ? (payload: P, server: ServerCall) => Result : never

/**
 * Returns a function that looks up a server's handler by name, at call time. A table can't import the handlers, because
 * browsers load tables.
 */
export const handlersIn =
  <H>(find: (locks: ServerCall["locks"]) => H) =>
  <N extends keyof H>(name: N) =>
    // `Handler<H[N]>` has the payload and the result of that function, and is `never` if the member is no function.
    ((payload: unknown, { locks }: ServerCall) => (find(locks)[name] as any)(payload)) as Handler<H[N]>

/** Returns a built-in member, which has no handle, for each store that `members` use. */
export const sessionMembers = (
  members: ReadonlyArray<readonly [tag: string, member: Member]>
): ReadonlyArray<readonly [tag: string, member: Member]> => {
  const stores = new Map(members.flatMap(([, { store }]) => (store === undefined ? [] : [[store.key, store] as const])))
  return Array.from(stores, ([name, store]) => [
    sessionsTag(name),
    { name, store, table: sessionTable(), client: () => undefined }
  ])
}
