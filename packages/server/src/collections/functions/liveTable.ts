/**
 * The calls that carry the live queries of a client (`protocol/live/liveFrames.ts`). `open` streams the results, and
 * `change` changes which queries that stream has. `plan.ts` adds them to an API, once for each store that has
 * queries.
 */
import * as Schema from "effect/Schema"
import { Change, Frame, liveTag, Opening } from "../../protocol/live/liveFrames.ts"
import { feed, type Member, rpc } from "../Kind.ts"
import { keepAlive } from "../locks/sessionTable.ts"

type Members = ReadonlyArray<readonly [tag: string, member: Member]>

/** The server checks the permission for each query separately. In its limits, each query counts as one waiting call. */
const liveTable = () => ({
  open: feed(Opening.fields, Frame, (opening, server) => server.openLive(opening), { permission: "own" }),
  change: rpc("read", Change.fields, Schema.Boolean, (change, server) => server.changeLive(change), keepAlive)
})

/** Returns a built-in member, which has no handle, for each store that has queries among `members`. */
export const liveMembers = (members: Members): Members => {
  const stores = new Map(
    members.flatMap(([, { query, store }]) => (query && store ? [[store.key, store] as const] : []))
  )
  return Array.from(stores, ([name, store]) => [
    liveTag(name),
    { name, store, table: liveTable(), client: () => undefined }
  ])
}
