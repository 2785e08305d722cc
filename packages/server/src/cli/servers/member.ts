/** `weft member`: shows and changes the members of a served Raft cluster. */
import * as Config from "effect/Config"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { raftOptionsOf } from "@weft/backends/internal"
import * as Backup from "@weft/domain/Backup"
import { epochOf } from "@weft/domain/core/commits/Version"
import { Store } from "@weft/domain/Store"
import * as Members from "../../Members.ts"
import * as RemoteStore from "../../RemoteStore.ts"
import { readable } from "../collections.ts"
import {
  checkAddress,
  connectionTo,
  onlyInNamedLocation,
  onStore,
  refuse,
  showStoreError,
  target,
  type Target
} from "../common.ts"
import { json, optional, toggle } from "../flags.ts"
import { printRows } from "../output.ts"

/** Runs `use` with a `Members` client for the server that the options name. */
const onMembers = <A, E, R>(
  { store, ...credentials }: Target,
  use: (members: Members.Members) => Effect.Effect<A, E, R>
) =>
  /^wefts?:/i.test(store)
    ? Effect.flatMap(Members.make, use).pipe(
        Effect.scoped,
        Effect.provide(RemoteStore.layerConnection(connectionTo(store, credentials)))
      )
    : refuse("Only servers of a Raft cluster have members. Nothing was changed. Name one: weft://HOST:PORT.")

const id = (description: string) => Argument.String("id").pipe(Argument.withDescription(description))

const list = Command.make(
  "list",
  target,
  Effect.fnUntraced(function* ({ json, ...options }) {
    const { members } = yield* onMembers(options, ({ list }) => list)
    yield* printRows(
      json,
      members.map(({ address, id, isConnected, matchIndex, role }) => ({
        id,
        role: isConnected ? role : "unreachable",
        address,
        log: matchIndex
      }))
    )
  }, showStoreError)
).pipe(Command.withDescription("Lists the members, and how many log entries each one has"))

const add = Command.make(
  "add",
  {
    ...target,
    id: id("The name of the new member. It must never have been used before"),
    replaces: optional(Flag.String("replaces"), "The lost member that it replaces")
  },
  Effect.fnUntraced(function* ({ id, json, replaces, ...options }) {
    const { members, name: cluster } = yield* onMembers(options, ({ list }) => list)
    const names = members.map((member) => member.id)
    if (names.includes(id)) return yield* refuse(`${id} is already a member.`)
    // Otherwise the new member would replace nobody, and the lost one would still count for each majority.
    if (Option.isSome(replaces) && !names.includes(replaces.value))
      return yield* refuse(
        `${replaces.value} is not a member, so it can't be replaced. The members are ${names.join(", ")}.`
      )
    const settings = new URLSearchParams({
      id,
      path: `${id}.raft`,
      ...Option.match(replaces, { onNone: () => ({}), onSome: (replaces) => ({ replaces }) }),
      ...(cluster !== undefined && { cluster })
    })
    const join = members.flatMap(({ address, isConnected }) => (isConnected ? [address] : []))
    const store = `raft://:PASSWORD@?${settings}&join=${join.join(",")}`
    yield* Console.log(
      json ? JSON.stringify({ store }) : `WEFT_STORE="${store}" weft serve --host ADDRESS-OF-THE-NEW-SERVER`
    )
  }, showStoreError)
).pipe(Command.withDescription("Prints the command that starts a new member. It joins automatically"))

const remove = Command.make("remove", { ...target, id: id("The name of the member") }, ({ id, ...options }) =>
  showStoreError(onMembers(options, ({ remove }) => remove(id)))
).pipe(Command.withDescription("Removes a member permanently. Then stop its server"))

const transfer = Command.make(
  "transfer",
  { ...target, id: id("The new leader. Default: the member with the longest log").pipe(Argument.optional) },
  Effect.fnUntraced(function* ({ id, json, ...options }) {
    const leader = yield* onMembers(options, ({ transfer }) => transfer(Option.getOrUndefined(id)))
    yield* printRows(json, [{ leader }])
  }, showStoreError)
).pipe(Command.withDescription("Transfers leadership, for example before you stop the leader"))

const recover = Command.make(
  "recover",
  {
    store: Argument.String("store").pipe(
      Argument.withDescription("The surviving node, stopped, as in `weft serve`. Default: WEFT_STORE"),
      Argument.withFallbackConfig(Config.String("WEFT_STORE"))
    ),
    dryRun: toggle("dry-run", "Changes nothing, and shows how far the log reaches"),
    allowIncomplete: toggle(
      "allow-incomplete",
      "Accepts a log that is corrupted or was still being copied, up to its first gap"
    ),
    json
  },
  Effect.fnUntraced(function* ({ json, store, ...how }) {
    const RaftBackend = yield* Effect.promise(() => import("@weft/backends/RaftBackend"))
    const report = yield* RaftBackend.recover(yield* raftOptionsOf(store), how)
    yield* printRows(json, [{ ...report, lost: report.lost.join(",") }])
    if (json || how.dryRun) return
    yield* Console.error("Recovered. Start this server as before. When it responds, start the others with empty logs.")
  }, showStoreError)
).pipe(Command.withDescription("Creates a new cluster from one node's log, after a majority of the logs is lost"))

const raiseEpoch = Command.make("raise-epoch", target, (options) => {
  const raise = Effect.gen(function* () {
    yield* onlyInNamedLocation
    yield* Backup.raiseEpoch()
    const { version } = yield* (yield* Store).engine.backend.read({ keys: [], ranges: [] })
    yield* printRows(options.json, [{ epoch: epochOf(version) }])
    if ((yield* readable).length === 0) yield* Console.error(`The store has no collections. ${checkAddress}`)
  })
  return showStoreError(onStore(options, raise))
}).pipe(
  Command.withDescription(
    "Tells all processes that commits may be lost, after an older copy of the store's files was restored"
  )
)

export const member = Command.make("member").pipe(
  Command.withDescription("Shows and changes the members of a Raft cluster"),
  Command.withSubcommands([list, add, remove, transfer, recover, raiseEpoch])
)

export const snapshot = Command.make("snapshot", target, (options) =>
  showStoreError(onMembers(options, ({ snapshot }) => snapshot))
).pipe(Command.withDescription("Takes a snapshot on a Raft server now, which compacts its log"))
