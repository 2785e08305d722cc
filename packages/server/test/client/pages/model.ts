/** The reference model of the functions and queries of `board.ts`, on plain values. It imports nothing of Weft. */

export const users = ["ada", "bob"]
export const teams = ["red", "blue"]

/** A list loads this many rows at a time. */
export const pageSize = 3

export type Release = "old" | "new"

/**
 * `approve` waits until its team is open. `crash` has a defect. Only the new release has `pin`, and the argument
 * `isPrivate`.
 */
export const functionNames = ["put", "rename", "remove", "approve", "crash", "pin"] as const
export type FunctionName = (typeof functionNames)[number]

/** `tasks` is paginated. `mine` depends on the user, and is the only query that needs no team membership. */
export const queryNames = ["tasks", "first", "count", "activity", "mine"] as const
export type QueryName = (typeof queryNames)[number]

/** The queries for which each function has an optimistic update. */
export const updatedBy: Record<FunctionName, ReadonlyArray<QueryName>> = {
  put: queryNames,
  rename: ["tasks", "first", "activity"],
  remove: queryNames,
  approve: ["activity", "mine"],
  crash: ["count", "activity"],
  pin: ["tasks", "mine"]
}

export interface Payload {
  /** The name of the call. No other call has it. */
  readonly op: string
  readonly team: string
  readonly id: number
  readonly rank: number
  readonly isPrivate?: boolean
}

/** One run of a function, or a change by the operator. */
export interface Edit extends Payload {
  readonly name: FunctionName | "join" | "leave" | "open"
  readonly user: string
}

/** Each result is a list of rows. */
export interface Row {
  readonly key: string
  readonly text: string
}

export interface Task {
  readonly team: string
  readonly id: number
  readonly rank: number
  readonly title: string
}

export interface State {
  readonly tasks: ReadonlyArray<Task>
  readonly edits: ReadonlyArray<Edit>
}

export const initialState: State = {
  tasks: [0, 1, 2, 3, 4, 5, 0, 1].map((id, i) => ({ team: i < 6 ? "red" : "blue", id, rank: 2 + id, title: "new" })),
  edits: []
}

export const isMember = ({ edits }: State, user: string, team: string): boolean =>
  edits.findLast((edit) => edit.user === user && edit.team === team && ["join", "leave"].includes(edit.name))?.name !==
  "leave"

/** Returns the declared error of a function, if it has one in this state. */
export const refusalOf = (state: State, { id, name, team, user }: Edit): string | undefined => {
  if (!isMember(state, user, team)) return "NotMember"
  const exists = state.tasks.some((task) => task.team === team && task.id === id)
  return name === "rename" && !exists ? "Missing" : undefined
}

const tasksAfter = (tasks: State["tasks"], { id, name, op, rank, team }: Edit): State["tasks"] => {
  const others = tasks.filter((task) => task.team !== team || task.id !== id)
  if (name === "put") return [...others, { team, id, rank, title: op }]
  if (name === "rename") return tasks.map((task) => (others.includes(task) ? task : { ...task, title: op }))
  return name === "remove" ? others : tasks
}

export const stateAfter = ({ edits, tasks }: State, edit: Edit): State => ({
  tasks: tasksAfter(tasks, edit),
  edits: [...edits, edit]
})

/** A task that gets another rank leaves its place in the list, so it gets another key. */
export const rowOfTask = ({ id, rank, title }: Task): Row => ({ key: `${rank}/${id}`, text: title })

export const rowOfEdit = ({ op, user }: Edit): Row => ({ key: op, text: user })

/** Returns all rows of a query, for a member. */
export const rowsOf = (state: State, query: QueryName, team: string, user: string): ReadonlyArray<Row> => {
  const edits = state.edits.filter((edit) => edit.team === team).sort((a, b) => (a.op < b.op ? -1 : 1))
  const tasks = state.tasks.filter((task) => task.team === team).sort((a, b) => a.rank - b.rank || a.id - b.id)
  switch (query) {
    case "tasks":
      return tasks.map(rowOfTask)
    case "first":
      return tasks.filter(({ id }) => id === 0).map(rowOfTask)
    case "count":
      return [{ key: "count", text: String(tasks.length) }]
    case "activity":
      return edits.map(rowOfEdit)
    case "mine":
      return [{ key: "user", text: user }, ...edits.filter((edit) => edit.user === user).map(rowOfEdit)]
  }
}
