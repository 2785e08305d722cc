/** Describes a run for a person: its settings, and then all that has happened, in the order of time. */
import type { Observation, Results } from "./check/History.ts"
import type { Event, Plan, Settings, Step, Steps } from "./plan/Plan.ts"
import type { Played } from "./play.ts"

const indent = (lines: ReadonlyArray<string>) => lines.map((line) => `  ${line}`)

const stepLines = (step: Step, results: Results): Array<string> => {
  const inner = (steps: Steps) => indent(steps.flatMap((each) => stepLines(each, results)))
  if (step.is === "operation") {
    const prefix = `${step.isAwaited === true ? "await " : ""}${step.isViewed === true ? "view of " : ""}`
    const call = `${step.on}.${step.row.replace(/^\w+\./, "")}(${step.args.map((each) => JSON.stringify(each)).join(", ")})`
    return [prefix + call + (step.id in results ? ` => ${results[step.id]}` : "")]
  }
  if (step.is === "hook") return [`hook ${step.id}`]
  if (step.is === "orElse") return ["try", ...inner(step.steps), "orElse", ...inner(step.others)]
  return ["millis" in step ? `${step.is} (${step.millis} ms)` : step.is, ...("steps" in step ? inner(step.steps) : [])]
}

const observationLines = ({ drops, end, outcome, results = {}, start, steps, version, who }: Observation) => [
  `${start.millis.toFixed(1)} to ${end.millis.toFixed(1)} ms, ${who}: ${outcome}${version === undefined ? "" : `, version ${version}`}`,
  ...indent(drops === undefined ? steps.flatMap((step) => stepLines(step, results)) : [`drop ${drops}`])
]

const eventLine = ({ forMillis, is, process }: Event) =>
  `event ${is}${["deploy", "kill", "pause"].includes(is) ? ` of ${process}` : ""}${["pause", "idle", "killServer"].includes(is) ? ` for ${forMillis} ms` : ""}`

const settingLines = (title: string, settings: Settings<string>) =>
  settings.length === 0 ? [] : [`${title}: ${settings.map(([name, value]) => `${name} ${value}`).join(", ")}`]

const planLines = ({ constants, events, faults, limits, processes, schemas }: Plan) => [
  `keys: ${schemas.key}, values: ${schemas.value}`,
  ...processes.map(({ lacks, link, name }) =>
    [`${name}: ${link}`, ...lacks.map((what) => `without the ${what}`)].join(", ")
  ),
  ...events.toSorted((a, b) => a.atMillis - b.atMillis).map(eventLine),
  ...settingLines("faults", faults),
  ...settingLines("limits", [...limits, ...constants])
]

export const describeRun = ({ failure, history, plan }: Played): string => {
  const timeline = [
    ...history.observations.map((each) => ({ at: each.end, lines: observationLines(each) })),
    ...history.notes.map(({ at, text }) => ({ at, lines: [`${at.millis.toFixed(1)} ms, ${text}`] }))
  ].sort((a, b) => a.at.tick - b.at.tick)
  const verdict = failure === undefined ? "passed" : `FAILED (${failure.kind}): ${failure.message}`
  return [...planLines(plan), "", ...timeline.flatMap(({ lines }) => lines), "", verdict].join("\n")
}
