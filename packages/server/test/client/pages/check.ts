/**
 * The invariants of a simulated browser client ("page"). The main one: each screen is one version of the store, plus
 * exactly the page's own later mutations, in order, apart from results that are marked as not current. The checker
 * knows nothing of the protocol's frames or sequence numbers. It replays the commits on the model, and searches for a
 * version that explains the screen.
 */
import { type Call, type Ledger, type Screen, type Shown, textOf, type Visit } from "./Ledger.ts"
import { initialState, isMember, refusalOf, type Row, rowsOf, type State, stateAfter, updatedBy } from "./model.ts"

interface Version extends State {
  readonly version: number
}

type Versions = ReadonlyArray<Version>

/** After this time without a response, a call may fail with `CommitUnknown`. */
const expiryMillis = 24 * 3_600_000

/** Calls that share a commit have run one after the other. */
const commitsOf = ({ commits }: Ledger) => commits.toSorted((a, b) => a.version - b.version || a.run - b.run)

const versionsOf = (ledger: Ledger): Versions => {
  const versions = [{ ...initialState, version: 0 }]
  for (const { edit, version } of commitsOf(ledger)) {
    const last = versions.at(-1)!
    if (last.version === version) versions.pop()
    versions.push({ ...stateAfter(last, edit), version })
  }
  return versions
}

const includes = ({ edits }: State, { payload }: Call) => edits.some(({ op }) => op === payload.op)

const hasUpdate = ({ isOptimistic, name }: Call, { view }: Shown) =>
  isOptimistic && updatedBy[name].includes(view.query)

const isSameRow = (a: Row, b: Row | undefined) => a.key === b?.key && a.text === b.text

const mayRead = (state: State, user: string, { query, team }: Shown["view"]) =>
  query === "mine" || isMember(state, user, team)

/**
 * Whether a result, without its optimistic updates, equals the model's result in a state. A list may end early if it
 * has `hasMore`.
 */
const holds = (state: State, user: string, { error, hasMore, rows, view }: Shown): boolean => {
  if (!mayRead(state, user, view)) return error === "NotMember"
  const all = rowsOf(state, view.query, view.team, user)
  return rows !== undefined && (hasMore || rows.length === all.length) && rows.every((row, i) => isSameRow(row, all[i]))
}

/**
 * Returns a violation unless the optimistic updates of current results are exactly the calls that a state does not
 * contain yet.
 */
const wrongUpdates = (state: State, { calls }: Visit, { results, tick }: Screen): string | undefined => {
  const current = results.filter(({ isCurrent, rows }) => isCurrent && rows !== undefined)
  const later = calls.filter((call) => {
    if (call.began.tick > tick || includes(state, call)) return false
    if (typeof call.outcome !== "string") return true
    // A page may learn of a failure before its caller does. The update must then leave all results at once.
    return call.ended!.tick > tick && current.some(({ updates }) => updates.includes(call.payload.op))
  })
  for (const shown of current) {
    const ops = later.filter((call) => hasUpdate(call, shown)).map(({ payload }) => payload.op)
    if (ops.join() !== shown.updates.join()) return `${textOf(shown)} must have the updates [${ops.join(" ")}]`
  }
  const missing = later.find(({ ended }) => ended !== undefined && ended.tick < tick)
  return missing && current.length > 0 ? `it lacks ${missing.payload.op}, which has returned` : undefined
}

/** A result that is not current may have a version of its own. But it shows no edit twice, and undoes none that succeeds. */
const explainsOlder = (state: State, { calls, user }: Visit, before: Shown | undefined, shown: Shown): boolean =>
  holds(state, user, shown) &&
  calls.every((call) => {
    if (shown.updates.includes(call.payload.op)) return !includes(state, call)
    return includes(state, call) || typeof call.outcome === "string" || !before?.updates.includes(call.payload.op)
  })

/**
 * Even a result that is not current may show only rows that existed by a time at which its user was a member of the
 * team.
 */
const leakedRow = (past: Versions, user: string, { rows, view }: Shown): Row | undefined => {
  const readable = past.slice(0, past.findLastIndex((state) => mayRead(state, user, view)) + 1)
  const isIn = (state: State, row: Row) =>
    rowsOf(state, view.query, view.team, user).some((each) => isSameRow(row, each))
  return rows?.find((row) => !readable.findLast((state) => isIn(state, row)))
}

/** Returns a row that has left a list, although it was in the query in all these states. */
const lostRow = (states: Versions, user: string, before: Shown | undefined, { error, rows = [], view }: Shown) =>
  view.query !== "tasks" || error !== undefined
    ? undefined
    : before?.rows
        ?.filter(({ key }) => !rows.some((row) => row.key === key))
        .find(({ key }) =>
          states.every((state) => rowsOf(state, "tasks", view.team, user).some((row) => row.key === key))
        )

/** An outage may fail a query that has no result yet, but must not take a result away. */
const mayFail = ({ hadOtherCookie }: Visit, before: Shown | undefined, error: string): boolean =>
  error === "NotMember" ||
  (error === "Unauthenticated" && hadOtherCookie === true) ||
  (["Unavailable", "Overloaded"].includes(error) && before?.rows === undefined)

function* checkScreens(versions: Versions, visit: Visit): Generator<string> {
  const { screens, user } = visit
  // The oldest version that explains the screens so far, and the same for the last current result of each query.
  let oldest = 0
  const oldestOf = new Map<Shown["view"], number>()
  for (const [i, screen] of screens.entries()) {
    const where = `screen #${screen.tick}`
    const past = versions.filter(({ version }) => version <= screen.version)
    for (const shown of screen.results) {
      const before = screens[i - 1]?.results.find(({ view }) => view === shown.view)
      const leaked = leakedRow(past, user, shown)
      if (leaked) yield `privacy: ${where} shows ${user} the row ${leaked.key}=${leaked.text}`
      if (shown.updates.some((op) => !visit.calls.some(({ payload }) => payload.op === op)))
        yield `privacy: ${where} shows ${user} an update of another user`
      if (
        !shown.isCurrent &&
        shown.rows !== undefined &&
        !past.some((state) => explainsOlder(state, visit, before, shown))
      )
        yield `older result: ${where} has ${textOf(shown)}, which lacks an edit or has it twice`
      const lost = lostRow(past.slice(oldestOf.get(shown.view)), user, before, shown)
      if (lost) yield `list: ${where} has lost the row ${lost.key}, which is still in the query`
      if (shown.error !== undefined && !mayFail(visit, before, shown.error))
        yield `error: ${where} has ${textOf(shown)}`
    }
    const current = screen.results.filter(({ error, isCurrent }) => isCurrent && (error ?? "NotMember") === "NotMember")
    const matches = (state: State) => current.every((shown) => holds(state, user, shown))
    const found = past.findIndex((state, n) => n >= oldest && matches(state) && !wrongUpdates(state, visit, screen))
    if (found >= 0) {
      oldest = found
      for (const { view } of current) oldestOf.set(view, found)
      continue
    }
    const nearest = past.slice(oldest).findLast(matches)
    if (nearest) yield `updates: ${where} is of version ${nearest.version}, but ${wrongUpdates(nearest, visit, screen)}`
    else yield `one version: ${where} ${past.some(matches) ? "is older than an earlier one" : "is of no version"}`
  }
}

/** Whether a call has a reason for its error. An outage or an overload does not count as one. */
const isJustified = (ledger: Ledger, visit: Visit, { began, ended, name, outcome, payload }: Call): boolean => {
  if (outcome === "ServerDefect") return name === "crash"
  if (outcome === "SchemaMismatch") return ledger.releases.has("old") && (name === "pin" || "isPrivate" in payload)
  if (outcome === "Unauthenticated") return visit.hadOtherCookie === true
  // Until a server has told its time, a page dates its calls by its own clock.
  const ageMillis = ended!.millis - began.millis + Math.max(0, -visit.aheadMillis)
  if (outcome === "CommitUnknown" && ageMillis >= expiryMillis) return true
  // A server that lacks the function can't look up the outcome of an earlier transmission.
  if (outcome === "CommitUnknown" && name === "pin" && ledger.releases.has("old")) return true
  if (["Closed", "CommitUnknown", "interrupted"].includes(String(outcome)))
    return visit.ended !== undefined && visit.ended.tick < ended!.tick
  // A declared error must hold at the call's place in the order of its page.
  const ordered =
    name === "approve" ? [] : visit.calls.filter((call) => call.name !== "approve" && typeof call.outcome === "number")
  const refuses = (state: State) =>
    `${refusalOf(state, { ...payload, name, user: visit.user })} ${payload.op}` === outcome &&
    ordered.every((call) => includes(state, call) === call.began.tick < began.tick)
  let state = initialState
  for (const { edit, version } of commitsOf(ledger)) {
    if (version > ended!.version) break
    if (version > began.version && refuses(state)) return true
    state = stateAfter(state, edit)
  }
  return refuses(state)
}

function* checkCalls(ledger: Ledger, visit: Visit): Generator<string> {
  const commits = commitsOf(ledger)
  let latest = -1
  for (const call of visit.calls) {
    const { ended, name, outcome, payload } = call
    const { op } = payload
    const [commit, second] = commits.filter(({ edit }) => edit.op === op)
    if (second) yield `at most once: ${op} has committed twice`
    if (typeof outcome === "number" && (commit?.run !== outcome || commit.version > ended!.version))
      yield `outcome: ${op} has returned ${outcome}, which is not the result of its commit`
    if (typeof outcome === "string" && !isJustified(ledger, visit, call))
      yield `lost edit: ${op} has failed with ${outcome}, without a reason`
    if (commit === undefined) continue
    if (typeof outcome === "string" && !["CommitUnknown", "interrupted"].includes(outcome))
      yield `outcome: ${op} has failed with ${outcome}, but has committed`
    if (commit.edit.user !== visit.user) yield `user: ${op} of ${visit.user} has run as ${commit.edit.user}`
    if (commit.edit.isPrivate !== payload.isPrivate) yield `arguments: ${op} has run without isPrivate`
    const position = commits.indexOf(commit)
    if (position < latest) yield `order: ${op} has committed before ${commits[latest]!.edit.op}`
    // Later calls may overtake a call that waits for data, because they may write that data.
    if (name !== "approve") latest = Math.max(latest, position)
  }
}

/** Returns the violations of a history that has ended. */
export const check = (ledger: Ledger): ReadonlyArray<string> => {
  const versions = versionsOf(ledger)
  return ledger.visits.flatMap((visit) => [...checkCalls(ledger, visit), ...checkScreens(versions, visit)])
}

/** Returns the calls that could end but have not, and the results that are not those of the newest version. */
export function* unsettled(ledger: Ledger): Generator<string> {
  const state = versionsOf(ledger).at(-1)!
  const waitsForData = ({ name, payload }: Call) =>
    name === "approve" && !state.edits.some((edit) => edit.name === "open" && edit.team === payload.team)
  for (const visit of ledger.visits) {
    const open = visit.calls.filter(({ ended }) => ended === undefined)
    for (const call of open) if (!waitsForData(call)) yield `${call.payload.op} has not ended`
    if (visit.ended !== undefined) continue
    for (const shown of visit.screens.at(-1)?.results ?? []) {
      const hasEndedUpdate = shown.updates.some((op) => !open.some(({ payload }) => payload.op === op))
      if (!shown.isCurrent || hasEndedUpdate || !holds(state, visit.user, shown))
        yield `${visit.page} still shows ${textOf(shown)}`
    }
  }
}
