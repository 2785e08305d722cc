/** The command `weft workflow`. It shows and changes the executions of workflows, and checks new code against them. */
import * as Console from "effect/Console"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Workflows from "@weft/domain/internal/Workflows"
import { truncateJson, dateOf } from "../../admin/columns.ts"
import { byIdOrKey, causeFirst, changeExecution, executionDetail, executionsIn } from "../../admin/workflows.ts"
import {
  type Execution,
  type ExecutionAction,
  type ExecutionDetail,
  type ExecutionEvent,
  ExecutionState,
  type Release
} from "../../protocol/operators/AdminResponses.ts"
import { readableNames } from "../collections.ts"
import { defaultStore, inStore, NothingThere, onlyInNamedLocation, refuse, target } from "../common.ts"
import { limit, optional, printPage, reveal, toggle } from "../flags.ts"
import { onlyReads } from "../onlyReads.ts"
import { indented, printRows, printValue, type Row, table, textOf } from "../output.ts"
import { checkWorkflows } from "./checkWorkflows.ts"

const name = Argument.String("workflow").pipe(Argument.withDescription("The name of the workflow"))

const execution = Argument.String("execution").pipe(Argument.withDescription("Its id, or its idempotency key"))

const readableWorkflows = Effect.map(readableNames, Workflows.among)

const open = Effect.fnUntraced(function* (name: string) {
  const workflows = yield* readableWorkflows
  const found = workflows.filter((each) => each.name === name || each.queue === name)
  if (found.length === 1) return found[0]!
  if (found.length > 1)
    return yield* refuse(`Several workflows have this name. Use one of ${found.map(({ queue }) => queue).join(", ")}.`)
  const others = workflows.length === 0 ? "" : ` Use one of ${workflows.map((each) => each.name).join(", ")}.`
  return yield* refuse(`This store has no workflow ${JSON.stringify(name)} that you can read.${others}`)
})

const date = (millis: number | undefined) => (millis === undefined ? undefined : dateOf(millis))

const short = (json: Execution["payload"]) => (json === undefined ? undefined : truncateJson(json))

const namesOf = (work: ReadonlyArray<{ readonly kind: string; readonly name: string }> = []) =>
  work.map(({ kind, name }) => `${kind} ${name}`).join(", ") || undefined

const waitsOf = ({ key, waitsFor, waitsForKey }: Execution) => (waitsForKey ? `key ${key}` : namesOf(waitsFor))

const rowOf = (row: Execution): Row => ({
  id: row.id,
  state: row.outcome === undefined ? row.state : `${row.state}: ${row.outcome}`,
  started: date(row.startedMillis),
  ended: date(row.endedMillis),
  ...(row.key !== undefined && { key: row.key }),
  payload: short(row.payload),
  waitsFor: waitsOf(row),
  failure: short(causeFirst(row.failure)?.replace("\n", ". "))
})

/** The states that `list` prints by default. Those that need attention come first. */
const unended = ["failed", "stalled", "running", "ready", "suspended"] as const

/** Returns the first executions of an open key that are in one of the states. Those that have ended come last. */
const executionsOfKey = Effect.fnUntraced(function* (
  workflow: Workflows.Found,
  key: string,
  states: ReadonlyArray<ExecutionState>,
  limit: number
) {
  const rows: Array<Execution> = []
  // Executions that have ended have no index by key.
  for (const selection of states.includes("ended") ? [{ key }, { state: "ended" as const }] : [{ key }]) {
    let cursor: string | undefined
    do {
      const page = yield* executionsIn(workflow, selection, cursor, 100)
      rows.push(...page.rows.filter((row) => row.key === key && states.includes(row.state)))
      cursor = page.next
    } while (cursor !== undefined && rows.length < limit)
  }
  return rows.slice(0, limit)
})

const list = Command.make(
  "list",
  {
    ...target,
    name: Argument.optional(name),
    states: Flag.Literals("state", ExecutionState.literals).pipe(
      Flag.withDescription("Only executions in this state. Can be repeated. Default: all but ended"),
      Flag.atLeast(0)
    ),
    key: optional(Flag.String("key"), "Only executions with this open key, in the order of their starts"),
    limit,
    reveal
  },
  Effect.fnUntraced(function* ({ json, key, limit, name, states }) {
    if (Option.isNone(name)) {
      if (states.length > 0) return yield* refuse("--state needs the name of a workflow.")
      if (Option.isSome(key)) return yield* refuse("--key needs the name of a workflow.")
      const rows = yield* Effect.forEach(yield* readableWorkflows, (each) =>
        Effect.zipWith(Workflows.summaryOf(each), Workflows.recentErrors(each), ({ counts }, errors) => ({
          name: each.name,
          ...counts,
          errors: json ? errors : `${errors.count} of the last ${errors.among}`
        }))
      )
      if (rows.length === 0) yield* Console.error("This store has no workflow that you can read.")
      return yield* printRows(json, rows)
    }
    const workflow = yield* open(name.value)
    const rows: Array<Execution> = []
    const wanted = states.length > 0 ? [...new Set(states)] : unended
    if (Option.isSome(key)) rows.push(...(yield* executionsOfKey(workflow, key.value, wanted, limit)))
    else
      for (const state of wanted) {
        if (rows.length < limit)
          rows.push(...(yield* executionsIn(workflow, { state }, undefined, limit - rows.length)).rows)
      }
    if (rows.length === 0 && states.length === 0)
      yield* Console.error("No execution is in progress. To see those that have ended, add --state ended.")
    yield* printPage(json, json ? rows : rows.map(rowOf), limit)
  }, inStore)
).pipe(
  Command.withDescription("Prints the executions of a workflow. Without a name, prints how many each workflow has")
)

const eventRow = ({ attempt = 1, child, endMillis, kind, name, outcome, startMillis, value }: ExecutionEvent): Row => ({
  time: dateOf(startMillis),
  kind,
  name: child ? `${name} ${child.id}` : attempt > 1 ? `${name} (attempt ${attempt})` : name,
  lasts:
    endMillis === undefined || endMillis <= startMillis
      ? undefined
      : Duration.format(Duration.millis(Math.round(endMillis - startMillis))),
  outcome: outcome === "none" ? undefined : outcome,
  value: short(value)
})

const printDetail = Effect.fnUntraced(function* (found: ExecutionDetail) {
  const { failures, isInterrupting, parents, stall, timeline } = found
  const fields = {
    ...rowOf(found),
    payload: found.payload,
    failure: found.failure,
    newWork: namesOf(stall?.next && [stall.next]),
    passed: namesOf(stall?.passed),
    nextRun: date(found.nextMillis),
    interrupt: isInterrupting ? "was requested" : undefined,
    owed: found.owed.join(", ") || undefined,
    parents: parents.length === 0 ? undefined : parents.map(({ id, workflow }) => `${workflow} ${id}`).join(", "),
    result: found.result
  }
  for (const [field, each] of Object.entries(fields))
    if (each !== undefined) yield* Console.log(`${field} `.padEnd(10) + textOf(each))
  if (timeline.length > 0) yield* Console.log(`\n${table(timeline.map(eventRow), process.stdout.columns)}`)
  const [last] = failures
  if (last === undefined || found.failure === undefined) return
  const ended = `${last.isCrash ? "crashed" : "failed"} at ${dateOf(last.finishedMillis)} in ${textOf(last.worker)}`
  yield* Console.log(`\nThe last run ${ended}:\n${indented(last.cause || last.message, 2)}`)
})

const show = Command.make(
  "show",
  { ...target, name, execution, reveal },
  Effect.fnUntraced(function* ({ execution, json, name }) {
    const found = yield* executionDetail(yield* open(name), execution, (session) => session)
    if (found === null)
      return yield* new NothingThere({ message: `There is no execution ${execution}. It may have expired.` })
    yield* json ? printValue(json, found) : printDetail(found)
  }, inStore)
).pipe(Command.withDescription("Prints an execution: its steps, what it waits for, and why it has stalled or failed"))

/**
 * Prints an execution that was ended by force, with the compensations that did not run. A person must undo that work.
 */
const printSkippedCompensations = Effect.fnUntraced(function* (workflow: Workflows.Found, id: string, json: boolean) {
  const owed = (yield* Workflows.show(workflow, id))?.owed ?? []
  if (json) return yield* printValue(json, { id, owed })
  yield* Console.log([id, ...owed.map((what) => `  not undone: ${what}`)].join("\n"))
})

/** Finds the id of the execution that an argument names, and its present failure. */
const findExecution = Effect.fnUntraced(function* (workflow: Workflows.Found, text: string) {
  const found = (yield* byIdOrKey(workflow, text, (id) => Workflows.rowOf(workflow, id)))?.id
  return { text, found, failureId: found && (yield* Workflows.readFailureId(workflow, found)) }
})

/** Applies an action to executions, and prints the id of each one that it has changed. Fails if any was not changed. */
const change = Effect.fnUntraced(function* (
  workflow: Workflows.Found,
  executions: ReadonlyArray<string>,
  action: ExecutionAction | Release,
  { json, store }: { readonly json: boolean; readonly store: string },
  request?: Parameters<typeof changeExecution>[3]
) {
  const [left, refusals]: [Array<string>, Array<string>] = [[], []]
  // Read the failures of all executions first. Otherwise a long command could resume an execution that has failed again
  // since the command began.
  const seen = yield* Effect.forEach(new Set(executions), (text) => findExecution(workflow, text))
  for (const { failureId, found, text } of seen) {
    const changed = found ? changeExecution(workflow, found, action, { ...request, failureId }) : Effect.succeed(false)
    const id = yield* Effect.map(changed, (isDone) => (isDone ? found : undefined)).pipe(
      Effect.catchReason("StoreError", "InvalidInput", ({ message }) => Effect.succeed({ message }))
    )
    if (id === undefined) left.push(text)
    else if (typeof id !== "string") refusals.push(id.message)
    else yield* action === "abort" ? printSkippedCompensations(workflow, id, json) : printValue(json, id)
  }
  const message = `There is no execution ${left.join(", ")}${action === "remove" ? "" : ", or it has already ended"}.`
  // The commands that a refusal suggests have no `--store`, and the default store may have an execution with the same
  // id. So remind the user, but don't print the address, which may have a password.
  if (refusals.some((text) => text.includes("weft workflow")) && store !== (yield* Effect.orDie(defaultStore)))
    refusals.push("Add the same --store as you gave here.")
  if (refusals.length > 0) return yield* refuse([...refusals, ...(left.length > 0 ? [message] : [])].join("\n"))
  if (left.length > 0) return yield* new NothingThere({ message })
})

const interrupt = Command.make(
  "interrupt",
  {
    ...target,
    name,
    executions: Argument.atLeast(execution, 0),
    key: optional(Flag.String("key"), "Interrupts all executions with this open key"),
    force: toggle(
      "force",
      "Ends them immediately, without a worker. Runs no compensation, and lists those that are outstanding"
    )
  },
  Effect.fnUntraced(function* ({ executions, force, json, key, name, store }) {
    if (Option.isSome(key) === executions.length > 0)
      return yield* refuse("Specify either executions or --key. Nothing was interrupted.")
    yield* onlyInNamedLocation
    const workflow = yield* open(name)
    if (Option.isNone(key)) return yield* change(workflow, executions, force ? "abort" : "interrupt", { json, store })
    // With --force, too, all are interrupted first. Otherwise the end of one would let the next one start.
    const ids = yield* Workflows.interruptKey(workflow, key.value)
    if (ids.length === 0)
      return yield* new NothingThere({ message: `No open execution has the key ${JSON.stringify(key.value)}.` })
    for (const id of ids)
      yield* force
        ? Effect.andThen(Workflows.stop(workflow, id, "abort"), printSkippedCompensations(workflow, id, json))
        : printValue(json, id)
  }, inStore)
).pipe(Command.withDescription("Lets executions run their compensations and end. Prints their ids"))

const resume = Command.make(
  "resume",
  {
    ...target,
    name,
    executions: Argument.atLeast(execution, 0),
    failed: toggle(
      "failed",
      "Resumes all failed executions, and prints how many. They start within the limits of the queue"
    ),
    error: optional(Flag.String("error"), "With --failed, only those whose error contains this string"),
    steps: Flag.String("step").pipe(
      Flag.withDescription(
        "The step to run, if the error of one execution asks for it. Can be repeated. none repeats no step"
      ),
      Flag.atLeast(0)
    ),
    keepPayload: toggle(
      "keep-payload",
      "If the error says that a child ran with a different payload, starts that child again with its stored one"
    ),
    skipBackoff: toggle(
      "skip-backoff",
      "Ends the backoffs of a suspended execution, so that its steps use their next attempts now"
    )
  },
  Effect.fnUntraced(function* ({ error, executions, failed, json, keepPayload, name, skipBackoff, steps, store }) {
    if (failed === executions.length > 0 || (!failed && Option.isSome(error)))
      return yield* refuse("Specify either executions, or --failed with or without --error. Nothing was resumed.")
    if (steps.length > 0 && executions.length !== 1)
      return yield* refuse("--step needs one execution. Nothing was resumed.")
    if (skipBackoff && failed)
      return yield* refuse("--skip-backoff needs executions, not --failed. Nothing was resumed.")
    const workflow = yield* open(name)
    const request = { keepPayload, skipBackoff, steps: steps.length > 0 ? steps : undefined }
    if (!failed) return yield* change(workflow, executions, "resume", { json, store }, request)
    const { left, resumed } = yield* Workflows.resumeFailed(workflow, Option.getOrUndefined(error), keepPayload)
    yield* printValue(json, resumed)
    if (left.length === 0) return
    yield* Console.error(`Not resumed, because each needs --step: ${left.length}. The first one follows.`)
    yield* change(workflow, left.slice(0, 1), "resume", { json, store })
  }, inStore)
).pipe(Command.withDescription("Runs failed or stalled executions again, from the step that failed. Prints their ids"))

const release = Command.make(
  "release",
  {
    ...target,
    name,
    executions: Argument.atLeast(execution, 0),
    all: toggle("all", "Releases all executions that have stalled at that work, and prints how many"),
    gone: Flag.String("gone").pipe(
      Flag.withDescription("The code no longer has the work with this name, so the new work runs. Can be repeated"),
      Flag.atLeast(0)
    ),
    from: optional(Flag.String("renamed"), "The old name of work that the code has renamed. It keeps its result"),
    to: optional(Flag.String("to"), "With --renamed, the new name")
  },
  Effect.fnUntraced(function* ({ all, executions, from, gone, json, name, store, to }) {
    if (all === executions.length > 0)
      return yield* refuse("Specify either executions or --all, and repeat --gone for each name. Nothing was released.")
    if (Option.isSome(from) === gone.length > 0 || Option.isSome(from) !== Option.isSome(to))
      return yield* refuse("Specify either --gone, or --renamed with --to. Nothing was released.")
    yield* onlyInNamedLocation
    const workflow = yield* open(name)
    const request = Option.match(Option.all({ from, to }), {
      onNone: () => ({ gone }),
      onSome: (renamed) => ({ renamed })
    })
    if (!all) return yield* change(workflow, executions, request, { json, store })
    const count = yield* Workflows.releaseAll(workflow, request)
    if (count > 0) return yield* printValue(json, count)
    return yield* new NothingThere({
      message:
        "No execution has stalled at that work. Nothing was released. An execution stalls only when it next runs."
    })
  }, inStore)
).pipe(Command.withDescription("Lets executions continue whose code has passed over earlier work. Prints their ids"))

const check = Command.make(
  "check",
  {
    ...target,
    module: Flag.String("module").pipe(
      Flag.withDescription("A module that exports `workflows`, a Layer of their `toLayer`s with their services")
    )
  },
  (options) => inStore(checkWorkflows(options.module, options.json), options)
).pipe(
  Command.withDescription(
    "Replays the open executions against new code, and runs no step. Exit code 3 if any would stop"
  )
)

const remove = Command.make(
  "remove",
  { ...target, name, executions: Argument.atLeast(execution, 1) },
  Effect.fnUntraced(function* ({ executions, json, name, store }) {
    yield* onlyInNamedLocation
    yield* change(yield* open(name), executions, "remove", { json, store })
  }, inStore)
).pipe(
  Command.withDescription(
    "Deletes executions that have ended, so that their keys start new ones. Their steps reuse the same idempotency keys. Prints their ids"
  )
)

export const workflow = Command.make("workflow").pipe(
  Command.withDescription("Shows and changes the executions of workflows, and checks new code against them"),
  Command.withSubcommands([onlyReads(list), onlyReads(show), onlyReads(check), interrupt, resume, release, remove])
)
