/** The collections of the board, which its servers and the test share. */
import { Schema } from "effect"
import { DList, DMap } from "@weft/domain"
import { boardOf } from "./api.ts"

const Pair = Schema.Tuple([Schema.String, Schema.String])

export const secret = Buffer.from("only for this test, and 32 letters")
export const members = DMap.make("members", { key: Pair, value: Schema.Boolean })
export const presence = DMap.make("presence", { key: Pair, value: Schema.Boolean, timeToLive: "15 seconds" })
/** The user and the text of each edit that has taken effect. */
export const edits = DList.make("edits", { value: Pair })

export const tasksOf = (release: number) =>
  DMap.indexed("tasks", {
    key: Pair,
    value: boardOf(release).Task,
    totals: { column: { key: Pair, of: (task, [team]) => [[team, task.column] as const] } }
  })
