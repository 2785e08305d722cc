/** The API that a typical browser client and its server share. */
import * as Schema from "effect/Schema"
import * as Api from "../../src/Api.ts"

const Player = Schema.Struct({ points: Schema.Int, seen: Schema.Date })

export const api = {
  players: Api.map("players", { key: Schema.String, value: Player, indexes: { points: { key: Schema.Int } } }),
  leaders: Api.query("leaders", { payload: { limit: Schema.Int }, success: Schema.Array(Schema.String) }),
  boards: Api.locks("boards"),
  moves: Api.tupleSpace("moves", { tuple: Schema.Tuple([Schema.Literal("move"), Schema.Int]) })
}
