/**
 * The members of a served Raft cluster, for its administrators: who they are, removing one, and letting another one
 * lead. A new member joins by itself when it starts (`join`).
 *
 * ```ts
 * const members = yield* Members.make.pipe(Effect.provide(RemoteStore.layerConnection({ url, token })))
 * yield* members.remove("b")
 * ```
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { Replica } from "@weft/backends/Replica"
import * as StoreError from "@weft/domain/StoreError"
import type { RaftError } from "@weft/raft/RaftError"
import { clusterOf } from "./admin/overview.ts"
import { Cluster } from "./protocol/AdminRpcs.ts"
import { protocolError } from "./protocol/protocolError.ts"
import { defaultRetry, untilAnswered } from "./client/retry.ts"

export class MemberRpcs extends RpcGroup.make(
  Rpc.make("Members.list", { success: Cluster, error: StoreError.StoreError }),
  Rpc.make("Members.remove", { payload: { id: Schema.String }, error: StoreError.StoreError }),
  Rpc.make("Members.transfer", {
    payload: { to: Schema.optionalKey(Schema.String) },
    success: Schema.UndefinedOr(Schema.String),
    error: StoreError.StoreError
  }),
  Rpc.make("Members.snapshot", { error: StoreError.StoreError }),
  Rpc.make("Members.raiseEpoch", { error: StoreError.StoreError })
) {}

/** Whether the client of this connection is an administrator. */
export const IsAdministrator = Context.Reference<boolean>("@weft/server/IsAdministrator", {
  defaultValue: () => false
})

/** Answers administrators, if the store of the context is a Raft cluster. */
export const layerHandlers: Layer.Layer<Rpc.ToHandler<RpcGroup.Rpcs<typeof MemberRpcs>>> = MemberRpcs.toLayer(
  Effect.map(Effect.serviceOption(Replica), (replica) => {
    const own = Effect.flatMap(IsAdministrator, (isAdministrator) => {
      if (!isAdministrator) return refuse(new StoreError.Denied({ message: onlyAdministrators }))
      return Option.isSome(replica)
        ? Effect.succeed(replica.value)
        : refuse(new StoreError.InvalidInput({ message: noCluster }))
    })
    const node = Effect.map(own, ({ node }) => node)
    const list = Effect.map(
      Effect.flatMap(node, ({ status }) => status),
      clusterOf
    )
    return MemberRpcs.of({
      "Members.list": () => list,
      "Members.remove": ({ id }) => Effect.flatMap(node, ({ remove }) => Effect.mapError(remove(id), unavailable)),
      "Members.transfer": ({ to }) =>
        Effect.andThen(
          to === undefined ? Effect.void : checkMember(list, to, true),
          Effect.flatMap(node, ({ transfer }) => Effect.mapError(transfer(to), unavailable))
        ),
      "Members.snapshot": () => Effect.flatMap(node, ({ compact }) => compact),
      "Members.raiseEpoch": () => Effect.flatMap(own, ({ raiseEpoch }) => raiseEpoch)
    })
  })
)

const refuse = (reason: StoreError.Reason) => Effect.fail(StoreError.make(reason))

const onlyAdministrators = "Only administrators may see and change the members. Nothing was changed"

const noCluster = "The store of this server is not a Raft cluster, so it has no members. Nothing was changed"

const noMember = (id: string, members: Cluster["members"]): string =>
  `${JSON.stringify(id)} is no member of the cluster. Nothing was changed. The members are ${members.map(({ id }) => id).join(", ")}`

/** While a leader hands over, it takes no commits. So it must not try that with a member that is down. */
const checkMember = (list: Members["list"], id: string, mustRun = false): Effect.Effect<void, StoreError.StoreError> =>
  Effect.flatMap(list, ({ members }) => {
    const member = members.find((each) => each.id === id)
    if (member === undefined) return refuse(new StoreError.InvalidInput({ message: noMember(id, members) }))
    if (member.isConnected || !mustRun) return Effect.void
    const message = `This server can't reach ${JSON.stringify(id)}, so that one can't lead. Nothing was changed`
    return refuse(new StoreError.InvalidInput({ message }))
  })

const unavailable = ({ reason }: RaftError) =>
  StoreError.make(
    new StoreError.Unavailable({ message: `The cluster did not do it: ${reason.message}`, cause: reason })
  )

/** Changes the members of the cluster behind a server. Every call can be repeated without harm. */
export interface Members {
  readonly list: Effect.Effect<Cluster, StoreError.StoreError>
  /** Removes a server for good. Stop its process, and never use its name again. */
  readonly remove: (id: string) => Effect.Effect<void, StoreError.StoreError>
  /** Lets that server lead, or the most up-to-date one. Returns the new leader. */
  readonly transfer: (to?: string) => Effect.Effect<string | undefined, StoreError.StoreError>
  /** Lets the server make a snapshot, and shorten its log. Does not wait for the end. */
  readonly snapshot: Effect.Effect<void, StoreError.StoreError>
  /** Tells all programs that commits may be lost. Call it after the cluster was started from copies of logs. */
  readonly raiseEpoch: Effect.Effect<void, StoreError.StoreError>
}

export const make: Effect.Effect<Members, never, RpcClient.Protocol | Scope.Scope> = Effect.map(
  RpcClient.make(MemberRpcs, { disableTracing: true }),
  (client) => {
    const ask = <A, E>(call: Effect.Effect<A, E>) =>
      untilAnswered(call, defaultRetry, answerMillis).pipe(
        Effect.mapError((error) => (typeof error === "string" ? unknown(error) : error)),
        // Servers without these calls.
        Effect.catchDefect((defect) => Effect.fail(protocolError("Members", defect)))
      )
    const list = ask(client["Members.list"]())
    return {
      list,
      // Checked before the call, because a call that is repeated after a lost answer must find no error.
      remove: (id) => Effect.andThen(checkMember(list, id), ask(client["Members.remove"]({ id }))),
      transfer: (to) => ask(client["Members.transfer"](to === undefined ? {} : { to })),
      snapshot: ask(client["Members.snapshot"]()),
      raiseEpoch: ask(client["Members.raiseEpoch"]())
    }
  }
)

/** How long a call is repeated, in milliseconds. */
const answerMillis = 20_000

const unknown = (loss: string) =>
  StoreError.make(
    new StoreError.Unavailable({
      message: `The server did not answer: ${loss}. Perhaps it has done what you asked for. List the members to see it`
    })
  )
