/** The server's side of `api.ts`. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import * as Lock from "@weft/domain/Lock"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Api from "../../src/Api.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { api } from "./api.ts"

const players = DMap.indexed("players", {
  ...api.players.options,
  indexes: { points: { key: Schema.Int, of: ({ points }) => [points] } }
})

const leaders = ServerQuery.make("leaders", {
  ...api.leaders.options,
  run: ({ limit }) =>
    Effect.map(players.by.points.entries({ reverse: true, limit }), (best) => best.map(([name]) => name))
})

export const game = Api.implement(api, {
  players,
  leaders,
  boards: Lock.make("boards"),
  moves: StoreTupleSpace.make("moves", api.moves.options)
})
