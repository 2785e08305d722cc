/** The application: a task board in two releases. `model.ts` is its reference model. */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DMap, DSet, Tx } from "@weft/domain"
import { Api, Login, Paging, ServerFunction, ServerQuery } from "../../../src/index.ts"
import * as Model from "./model.ts"

/** The settings of the application that a simulated history controls. */
export interface Conditions {
  /** How long a query, a function, `authorize` or the `login` takes, in milliseconds. */
  readonly delays: Map<string, number>
  readonly loginMillis: number
  isLoginDown: boolean
  /**
   * Each run of a function, whether it has committed or not. The index of a run is its number, which the function also
   * returns.
   */
  readonly runs: Array<Model.Edit>
}

export const Conditions = Context.Reference<Conditions>("Conditions", {
  defaultValue: () => {
    throw new Error("The board runs only within a history")
  }
})

const delay = (name: string) =>
  Conditions.use(({ delays }) => (delays.has(name) ? Effect.sleep(delays.get(name)!) : Effect.void))

const [team, op, id, rank] = [Schema.String, Schema.String, Schema.Int, Schema.Int]
const Pair = Schema.Tuple([team, Schema.String])

export const tasks = DMap.indexed("tasks", {
  key: Schema.Tuple([team, id]),
  value: Schema.Struct({ team, id, rank, title: Schema.String }),
  indexes: { rank: { key: Schema.Tuple([team, rank]), of: (task) => [[task.team, task.rank] as const] } },
  totals: { team: { key: team, of: (task) => [task.team] } }
})
const formerMembers = DSet.make("formerMembers", { value: Pair })
const openTeams = DSet.make("openTeams", { value: team })

/** The run that has committed each call. No function reads it, so it causes no conflicts that would order the calls. */
export const journal = DMap.make("journal", { key: Pair, value: Schema.Int })

export class Refused extends Schema.TaggedError<Refused>()("Refused", { why: Schema.String, op }) {}

const makeLogin = () =>
  Login.make({
    authenticate: Effect.fnUntraced(function* ({ cookies }) {
      yield* delay("login")
      const { isLoginDown, loginMillis } = yield* Conditions
      if (isLoginDown) return yield* Effect.tryPromise(() => Promise.reject(new TypeError("fetch failed")))
      return { user: cookies["user"]!, expiresAtMillis: (yield* Clock.currentTimeMillis) + loginMillis }
    }),
    permissions: {
      nobody: {},
      default: { functions: [...Model.functionNames, ...Model.queryNames, "longRead", "longWrite"] }
    }
  })

export const login = makeLogin()

/** The same in the operator's process. `login` knows the servers of all histories, and would write to dead ones' stores. */
export const loginOfOperator = makeLogin()

const member = Effect.fnUntraced(function* (team: string, op = "") {
  const { user } = yield* login.identity
  return (yield* formerMembers.has([team, user])) ? yield* new Refused({ why: "NotMember", op }) : user
})

const authorize = ({ team }: { readonly team: string }) =>
  member(team).pipe(Effect.result, Effect.tap(delay("authorize")), Effect.flatMap(Effect.fromResult), Effect.as(true))

/** Makes an edit within a transaction. Returns the number of the run. */
export const apply = Effect.fnUntraced(function* (edit: Model.Edit) {
  const { id, name, op, rank, team, user } = edit
  if (name === "put") yield* tasks.set([team, id], { team, id, rank, title: op })
  if (name === "rename") {
    const task = yield* tasks.get([team, id])
    if (Option.isNone(task)) return yield* new Refused({ why: "Missing", op })
    yield* tasks.set([team, id], { ...task.value, title: op })
  }
  if (name === "remove") yield* tasks.remove([team, id])
  if (name === "approve" && !(yield* openTeams.has(team))) return yield* Tx.retry
  if (name === "open") yield* openTeams.add(team)
  if (name === "join") yield* formerMembers.remove([team, user])
  if (name === "leave") yield* formerMembers.add([team, user])
  const run = (yield* Conditions).runs.push(edit) - 1
  yield* journal.set([team, op], run)
  return name === "crash" ? yield* Effect.die("a defect of the application") : run
})

const editsOf = Effect.fnUntraced(function* (team: string) {
  const { runs } = yield* Conditions
  return (yield* journal.values({ prefix: [team] })).map((run) => runs[run]!)
})

const oldPayload = { op, team, id, rank }
const oldRow = { key: Schema.String, text: Schema.String }

const apiOf = (payload: typeof oldPayload, row: typeof oldRow, isNew: boolean) => {
  const widen = (rows: ReadonlyArray<Model.Row>) => (isNew ? rows.map((each) => ({ ...each, color: "green" })) : rows)
  // The old release checks the membership within each query, so only the new release shares the runs of a query between
  // users.
  const guarded = isNew ? { authorize } : {}
  const checkWithin = (team: string) => (isNew ? Effect.void : Effect.asVoid(member(team)))
  const ofRows = { payload: { team }, success: Schema.Array(Schema.Struct(row)), error: Refused }
  const query = <R>(name: string, read: (team: string) => Effect.Effect<ReadonlyArray<Model.Row>, any, R>) =>
    ServerQuery.make(name, {
      ...ofRows,
      ...guarded,
      run: ({ team }) => Effect.andThen(checkWithin(team), read(team)).pipe(Effect.map(widen), Effect.tap(delay(name)))
    })
  const long = { payload: { millis: Schema.Int }, success: Schema.Void }
  return {
    put: functionOf("put", payload),
    rename: functionOf("rename", payload),
    remove: functionOf("remove", payload),
    approve: functionOf("approve", payload),
    crash: functionOf("crash", payload),
    tasks: ServerQuery.make("tasks", {
      payload: { team, ...Paging.payload },
      success: Paging.page(Schema.Struct(row)),
      error: Refused,
      ...guarded,
      run: Effect.fnUntraced(function* ({ team, ...span }) {
        yield* checkWithin(team)
        const page = yield* tasks.by.rank.page({ ...span, prefix: [team], limit: Model.pageSize })
        yield* delay("tasks")
        return { ...page, entries: widen(page.entries.map(([, task]) => Model.rowOfTask(task))) }
      })
    }),
    first: query("first", (team) =>
      Effect.map(tasks.get([team, 0]), (task) => Option.toArray(task).map(Model.rowOfTask))
    ),
    count: query("count", (team) =>
      Effect.map(tasks.totals.team.get(team), ({ count }) => [{ key: "count", text: String(count) }])
    ),
    activity: query("activity", (team) => Effect.map(editsOf(team), (edits) => edits.map(Model.rowOfEdit))),
    mine: ServerQuery.make("mine", {
      ...ofRows,
      run: Effect.fnUntraced(function* ({ team }) {
        const { user } = yield* login.identity
        yield* delay("mine")
        const edits = (yield* editsOf(team)).filter((edit) => edit.user === user)
        return widen([{ key: "user", text: user }, ...edits.map(Model.rowOfEdit)])
      })
    }),
    longRead: ServerQuery.make("longRead", { ...long, run: ({ millis }) => Effect.sleep(millis) }),
    longWrite: ServerFunction.make("longWrite", { ...long, run: ({ millis }) => Effect.sleep(millis) })
  }
}

const functionOf = (name: Model.FunctionName, payload: typeof oldPayload) =>
  ServerFunction.make(name, {
    payload,
    success: Schema.Int,
    error: Refused,
    run: Effect.fnUntraced(function* (given) {
      const user = yield* member(given.team, given.op)
      yield* delay(name)
      return yield* apply({ ...given, name, user })
    })
  })

const newPayload = { ...oldPayload, isPrivate: Schema.optionalKey(Schema.Boolean) }
const newRow = { ...oldRow, color: Schema.optionalKey(Schema.String) }

export const servedApis = {
  old: apiOf(oldPayload, oldRow, false),
  new: { ...apiOf(newPayload, newRow, true), pin: functionOf("pin", newPayload) }
}

export const apis = { old: Api.of(servedApis.old), new: Api.of(servedApis.new) }
