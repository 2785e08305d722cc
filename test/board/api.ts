/** The declarations of a task board. Release 2 has a new argument and a new field, and release 3 also a new column. */
import * as Schema from "effect/Schema"
import * as Api from "@weft/server/Api"
import * as Paging from "@weft/server/Paging"

export class NotMember extends Schema.TaggedError<NotMember>()("NotMember", {}) {}

const [team, id, title, error] = [Schema.String, Schema.String, Schema.String, NotMember]

export const boardOf = (release: number) => {
  const Column = Schema.Literals<ReadonlyArray<string>>(["todo", "doing", "done", ...(release >= 3 ? ["review"] : [])])
  const note: {} = release >= 2 ? { note: Schema.optionalKey(Schema.String) } : {}
  const Task = Schema.Struct({ id, title, column: Column, ...note })
  const api = {
    me: Api.query("me", { payload: {}, success: Schema.String }),
    tasks: Api.query("tasks", { payload: { team, ...Paging.payload }, success: Paging.page(Task), error }),
    counts: Api.query("counts", { payload: { team }, success: Schema.Array(Schema.Int), error }),
    online: Api.query("online", { payload: { team }, success: Schema.Array(Schema.String), error }),
    add: Api.fn("add", { payload: { team, id, title, ...note }, success: Schema.Void, error }),
    move: Api.fn("move", { payload: { team, id, column: Column }, success: Schema.Void, error }),
    remove: Api.fn("remove", { payload: { team, id }, success: Schema.Void, error }),
    beat: Api.fn("beat", { payload: { team }, success: Schema.Void, error })
  }
  return { api, Column, Task }
}
