/** The work of `weft workflow check`: replays the open executions against the code of a module, and prints the report. */
import * as Cause from "effect/Cause"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stdio from "effect/Stdio"
import type { check } from "@weft/domain/effect/WeftWorkflow"
import { invalidInput } from "@weft/domain/internal/errors"
import type { Store } from "@weft/domain/Store"
import { plural } from "../../admin/words.ts"
import { checkAddress } from "../common.ts"
import { indented, printValue, textOf } from "../output.ts"
import { progress } from "../progress.ts"
import { HasProblems } from "../servers/status.ts"

type Report = Effect.Success<ReturnType<typeof check>>

const verdicts: Readonly<Record<keyof Report["counts"], string>> = {
  continues: "would continue",
  stalls: "would stall",
  mayStall: "may stall",
  throws: "would throw",
  unknown: "could not be judged"
}

/** The error and its innermost frames. `--json` has the whole stack. */
const maxStackLines = 6

/** A log gets at most ten lines of progress, with at least this many executions between them. */
const minStep = 1_000

const invalid = (why: string, advice: string) => invalidInput(`${why}. Nothing was checked. ${advice}`)

const workflowsOf = Effect.fnUntraced(function* (file: string) {
  const { importModule } = yield* Effect.promise(() => import("../servers/userModule.ts"))
  const { workflows } = yield* importModule(file, invalid)
  if (!Layer.isLayer(workflows))
    return yield* invalid(`The module ${file} exports no Layer \`workflows\``, "Merge the toLayer of each workflow")
  // The cast can't be checked, because the types of a module are gone when it runs.
  return Layer.catchCause(workflows as Layer.Layer<never, unknown, Store>, (cause) =>
    Layer.effectDiscard(
      invalid(
        `The export \`workflows\` of ${file} failed: ${String(Cause.squash(cause))}`,
        "The command gives that Layer Store, Backend and the engine. Provide everything else it needs in the module"
      )
    )
  )
})

const textOfFinding = ({ cause, count, cure, keys, stack, verdict, workflow }: Report["findings"][number]): string =>
  [
    `\n${plural(count, "execution")} of ${textOf(workflow)} ${verdicts[verdict]}: ${textOf(cause)}`,
    `  keys  ${keys.map(textOf).join(", ")}${count > keys.length ? ", …" : ""}`,
    `  cure  ${textOf(cure)}`,
    ...(stack === undefined ? [] : [indented(stack.split("\n").slice(0, maxStackLines).join("\n"), 2)])
  ].join("\n")

export const checkWorkflows = Effect.fnUntraced(function* (file: string, json: boolean) {
  // The imports are dynamic, so that other commands don't have to load Effect's workflows and most of the server.
  const WeftWorkflow = yield* Effect.promise(() => import("@weft/domain/effect/WeftWorkflow"))
  const workflows = yield* workflowsOf(file)
  const isTerminal = yield* (yield* Stdio.Stdio).stderrIsTerminal
  const report = yield* Effect.flatMap(progress("executions checked"), (count) =>
    WeftWorkflow.check(workflows, {
      onProgress: ({ checked, total }) =>
        isTerminal || (checked - 1) % Math.max(minStep, Math.ceil(total / 10)) > 0
          ? count(1, total)
          : Console.error(`Checked ${checked.toLocaleString("en")} of ${plural(total, "open execution")} ...`)
    })
  ).pipe(Effect.scoped)
  const counts = Object.entries(verdicts).map(
    ([verdict, text]) => [report.counts[verdict as keyof typeof verdicts], text] as const
  )
  // With a mistyped address, each check would pass.
  if (counts.every(([count]) => count === 0)) yield* Console.error(`The store has no open execution. ${checkAddress}`)
  const summary = counts.map(([count, text]) => `${count.toLocaleString("en")} ${text}`).join(", ")
  yield* printValue(json, json ? report : [summary, ...report.findings.map(textOfFinding)].join("\n"))
  if (!report.isSafe) return yield* new HasProblems()
})
