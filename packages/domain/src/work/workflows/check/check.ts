/**
 * Replays the open executions of a store against code that is not deployed yet (`WeftWorkflow.check`). The user's Layer
 * is built as in a worker, but its engine only hands over the code of each workflow (`Checked`).
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { MinimumLogLevel } from "effect/References"
import { invalidInput } from "../../../backend/errors.ts"
import { Store } from "../../../stm/store/Store.ts"
import type { Replayable } from "../handleJob.ts"
import * as inspect from "../inspect.ts"
import type { Shared } from "../run/RunState.ts"
import { judge, type Judgement, type Verdict } from "./verdict.ts"

/** What `check` has found. */
export interface CheckReport {
  /** Whether no execution stalls, may stall or throws. */
  readonly isSafe: boolean
  /**
   * How many open executions have each verdict:
   * - `continues`: the code fits all that the execution has done.
   * - `stalls`: it would stall as soon as it runs.
   * - `mayStall`: it waits, and the code has passed over some of its work. It would stall at its next new work.
   * - `throws`: the code outside steps has a defect, or does something that Weft refuses there.
   * - `unknown`: the code fits as far as the check could replay, but a part is left, such as nested work.
   */
  readonly counts: Readonly<Record<"continues" | "stalls" | "mayStall" | "throws" | "unknown", number>>
  /** The executions that don't just continue, grouped by cause. The largest group comes first. */
  readonly findings: ReadonlyArray<{
    readonly workflow: string
    readonly verdict: "stalls" | "mayStall" | "throws" | "unknown"
    readonly cause: string
    readonly cure: string
    readonly count: number
    /** The idempotency keys of up to five of them, or their ids if the code can't tell the keys. */
    readonly keys: ReadonlyArray<string>
    /** Where the code has thrown. */
    readonly stack?: string
  }>
}

interface Collected {
  readonly code: Replayable
  /** The services that its worker would have. */
  readonly context: Context.Context<never>
}

/** While a check builds the user's Layer, each engine puts its workflows here, and starts no worker. */
export const Checked: Context.Reference<Array<Collected> | undefined> = Context.Reference<Array<Collected> | undefined>(
  "@weft/domain/WeftWorkflow/Checked",
  { defaultValue: () => undefined }
)

/** Names may contain data, so each execution may have its own cause. Beyond `maxGroups`, causes are merged. */
const [maxKeys, maxGroups] = [5, 100]

/** Each replay holds its journal in memory. */
const concurrency = 32

class Findings {
  readonly counts: Record<Verdict, number> = { continues: 0, stalls: 0, mayStall: 0, throws: 0, unknown: 0 }
  private readonly groups = new Map<string, CheckReport["findings"][number]>()

  add(workflow: string, key: string, { verdict, ...given }: Judgement): void {
    this.counts[verdict]++
    if (verdict === "continues") return
    const idOf = (cause: string) => JSON.stringify([workflow, verdict, cause])
    const isListed = this.groups.size < maxGroups || this.groups.has(idOf(given.cause))
    const what = isListed ? given : { cause: "further causes", cure: "Fix the others, and check again" }
    const group = this.groups.get(idOf(what.cause)) ?? { workflow, verdict, ...what, count: 0, keys: [] }
    const keys = group.keys.length < maxKeys ? [...group.keys, key] : group.keys
    this.groups.set(idOf(what.cause), { ...group, count: group.count + 1, keys })
  }

  get report(): CheckReport {
    const { counts } = this
    const findings = [...this.groups.values()].sort((a, b) => b.count - a.count)
    return { isSafe: counts.stalls + counts.mayStall + counts.throws === 0, counts, findings }
  }
}

/** Workers may move an execution from one list to another meanwhile, so those of the short states are read twice. */
const openIds = Effect.fnUntraced(function* ({ executions, store }: Shared, tag: string) {
  const ids = new Set<string>()
  for (const state of ["ready", "running", "suspended", "stalled", "failed", "ready", "running"] as const) {
    const found = yield* Effect.provideService(inspect.failureIds(inspect.of(executions, tag), state), Store, store)
    for (const id of found.keys()) ids.add(id)
  }
  return ids
})

/** Returns the workflows that have executions in an engine, with one read for each. */
const storedTags = Effect.fnUntraced(function* ({ executions: { journal }, store }: Shared) {
  const tags: Array<string> = []
  while (true) {
    const after = tags.length === 0 ? undefined : ([tags.at(-1)!, "\u{10ffff}", "start", ""] as const)
    const [key] = yield* Effect.provideService(journal.keys({ after, limit: 1 }), Store, store)
    if (key === undefined) return tags
    tags.push(key[0])
  }
})

const withoutCode: Judgement = {
  verdict: "unknown",
  cause: "this code does not have its workflow",
  cure: "Unless another service runs it, it would wait forever. Keep the workflow until its executions have ended"
}

export const checkExecutions = Effect.fnUntraced(function* <E, R, E2, R2>(
  workflows: Layer.Layer<never, E, R>,
  onProgress: (progress: { readonly checked: number; readonly total: number }) => Effect.Effect<unknown, E2, R2>
) {
  const collected: Array<Collected> = []
  // Without `fresh`, a Layer that the caller has built already would register nothing.
  yield* Effect.provideService(Layer.build(Layer.fresh(workflows)), Checked, collected)
  if (collected.length === 0)
    return yield* invalidInput("The Layer has no workflow, so nothing was checked. Merge the toLayer of each workflow")
  const findings = new Findings()
  for (const [shared, ofEngine] of Map.groupBy(collected, ({ code }) => code.shared)) {
    const isOwn = ({ code }: Collected) =>
      code.shared.executions.name === shared.executions.name && code.shared.store.engine === shared.store.engine
    // Several Layers may build engines for the same executions. The first one speaks for all.
    if (collected.find(isOwn) !== ofEngine[0]) continue
    for (const tag of yield* storedTags(shared))
      if (!collected.some((it) => isOwn(it) && it.code.workflow._tag === tag))
        for (const id of yield* openIds(shared, tag))
          findings.add(inspect.of(shared.executions, tag).name, id, withoutCode)
  }
  const lists = yield* Effect.forEach(collected, ({ code }) => openIds(code.shared, code.workflow._tag))
  const total = lists.reduce((sum, { size }) => sum + size, 0)
  let checked = 0
  for (const [index, { code, context }] of collected.entries()) {
    const { name } = inspect.of(code.shared.executions, code.workflow._tag)
    // The logs of the function would look as if the executions were running.
    const services = Context.add(Context.add(context, Store, code.shared.store), MinimumLogLevel, "None")
    const checkOne = (id: string) =>
      Effect.flatMap(Effect.provideContext(judge(code, id), services), (judged) => {
        if (judged !== undefined) findings.add(name, judged.key, judged.judgement)
        return onProgress({ checked: ++checked, total })
      })
    yield* Effect.forEach(lists[index]!, checkOne, { concurrency, discard: true })
  }
  return findings.report
}, Effect.scoped)
