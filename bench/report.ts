/**
 * Combines repetitions into a result: medians, ranges, ratios within a repetition, floors. Pure, except for versions.
 */
import { createRequire } from "node:module"
import { median, type Measure, type Unit, type Workload } from "./lib.ts"

export interface Repetition {
  readonly ours: Measure
  readonly peer?: Measure
  readonly limit?: Measure
}

/** Median and range of the repetitions. */
export interface Figure {
  readonly median: number
  readonly min: number
  readonly max: number
}

export interface Verdict {
  readonly what: string
  readonly figure: number
  readonly floor: number
  readonly ok: boolean
}

export interface Result {
  readonly benchmark: string
  readonly workload: string
  readonly unit: Unit
  readonly ours: Figure
  readonly peer: (Figure & { readonly name: string }) | null
  readonly limit: (Figure & { readonly name: string }) | null
  /** Speed of our code divided by the peer's. Above 1, ours is faster, in either unit. */
  readonly ratioPeer: Figure | null
  readonly ratioLimit: Figure | null
  readonly goal?: number | undefined
  readonly attempts: Figure | null
  readonly details: Readonly<Record<string, Figure>>
  /** The attempts and details of the peer. */
  readonly peerDetails: Readonly<Record<string, Figure>>
  readonly verdicts: ReadonlyArray<Verdict>
  readonly reps: number
  readonly seconds: number
  readonly load: number
  readonly cores: number
  readonly versions: Readonly<Record<string, string>>
}

const digits = (value: number): number => Number(value.toPrecision(5))

const figure = (values: ReadonlyArray<number>): Figure => ({
  median: digits(median(values)),
  min: digits(Math.min(...values)),
  max: digits(Math.max(...values))
})

const require = createRequire(import.meta.url)
const versionOf = (name: string): string => (require(`${name}/package.json`) as { readonly version: string }).version
const versions = {
  node: process.versions.node,
  v8: process.versions.v8,
  effect: versionOf("effect"),
  weft: versionOf("..")
}

type Rival = "peer" | "limit"

const figureOf = (name: string | undefined, repetitions: ReadonlyArray<Repetition>, rival: Rival) =>
  name === undefined ? null : { name, ...figure(repetitions.map((repetition) => repetition[rival]!.value)) }

const ratioOf = (workload: Workload, repetitions: ReadonlyArray<Repetition>, rival: Rival): Figure | null => {
  if (repetitions[0]?.[rival] === undefined) return null
  const speeds = repetitions.map((repetition) => {
    const ratio = repetition.ours.value / repetition[rival]!.value
    return workload.unit === "perSecond" ? ratio : 1 / ratio
  })
  return figure(speeds)
}

const figuresOf = (all: ReadonlyArray<Measure["details"]>): Readonly<Record<string, Figure>> =>
  Object.fromEntries(Object.keys(all[0] ?? {}).map((name) => [name, figure(all.map((details) => details![name]!))]))

const withAttempts = (measure: Measure | undefined): Measure["details"] =>
  measure?.attempts === undefined ? measure?.details : { attempts: measure.attempts, ...measure.details }

const verdictsOf = (workload: Workload, result: Omit<Result, "verdicts">): ReadonlyArray<Verdict> => {
  const { floor } = workload
  const ratio = result.ratioPeer?.median ?? Number.NaN
  const speed = floor === undefined ? [] : [{ what: "speed over the peer", figure: ratio, floor, ok: ratio >= floor }]
  const bounds = (workload.bounds ?? []).map((bound): Verdict => {
    const figures: Readonly<Record<string, Figure | null>> = {
      ...result.details,
      ours: result.ours,
      attempts: result.attempts,
      ratioLimit: result.ratioLimit
    }
    const value = figures[bound.of]?.median ?? Number.NaN
    const isMax = bound.max !== undefined
    const floor = isMax ? bound.max : (bound.min ?? Number.NaN)
    const what = `${bound.of} ${isMax ? "at most" : "at least"}`
    return { what, figure: value, floor, ok: isMax ? value <= floor : value >= floor }
  })
  return [...speed, ...bounds]
}

export const collect = (
  benchmark: string,
  workload: Workload,
  repetitions: ReadonlyArray<Repetition>,
  run: { readonly seconds: number; readonly load: number; readonly cores: number }
): Result => {
  const attempts = repetitions.flatMap(({ ours }) => (ours.attempts === undefined ? [] : [ours.attempts]))
  const result = {
    benchmark,
    workload: workload.name,
    unit: workload.unit,
    ours: figure(repetitions.map((repetition) => repetition.ours.value)),
    peer: figureOf(workload.peer?.name, repetitions, "peer"),
    limit: figureOf(workload.limit?.name, repetitions, "limit"),
    ratioPeer: ratioOf(workload, repetitions, "peer"),
    ratioLimit: ratioOf(workload, repetitions, "limit"),
    goal: workload.goal,
    attempts: attempts.length === 0 ? null : figure(attempts),
    details: figuresOf(repetitions.map(({ ours }) => ours.details)),
    peerDetails: figuresOf(repetitions.map(({ peer }) => withAttempts(peer))),
    reps: repetitions.length,
    ...run,
    versions
  }
  return { ...result, verdicts: verdictsOf(workload, result) }
}

export const passes = (result: Result): boolean => result.verdicts.every((verdict) => verdict.ok)

const twoDigits = { minimumSignificantDigits: 2, maximumSignificantDigits: 2 }

export const number = (value: number): string =>
  value >= 1000
    ? Math.round(value).toLocaleString("en")
    : value >= 100
      ? value.toFixed(0)
      : value.toFixed(value >= 10 ? 1 : 2)

/** A ratio with two digits, as in 0.50x. */
export const times = (factor: number): string => `${factor.toLocaleString("en", twoDigits)}x`

const range = (one: Figure): string => `${number(one.median)} (${number(one.min)} to ${number(one.max)})`

export const units = { perSecond: "/s", micros: " µs" }

/** Says whether a result that has a goal reaches it. */
export const goalText = ({ goal, ratioPeer }: Pick<Result, "goal" | "ratioPeer">): string =>
  goal === undefined
    ? ""
    : `${number(goal)}x, ${ratioPeer !== null && ratioPeer.median >= goal ? "reached" : "not reached"}`

const line = (name: string, text: string): string => `    ${name.padEnd(21)} ${text}`

type Ratios = Pick<Result, "details" | "ratioLimit" | "ratioPeer">

/** The speed over the peer, and over the limit. A subject that alternates with its rival has them among its details. */
const ratiosOf = ({ details, ratioLimit, ratioPeer }: Ratios): ReadonlyArray<Figure | undefined> => [
  ratioPeer ?? details["ofPeer"],
  ratioLimit ?? details["ofCommit"]
]

/** A ratio below this share of the kept one is marked. */
const FALLEN = 0.8

/** One more line for `table`, which compares the result's first ratio with that of the kept result. */
export const changeLine = (result: Ratios, last: (Ratios & { readonly measured: string }) | undefined): string => {
  const [now, before] = [result, last].map((each) => each && ratiosOf(each).find((ratio) => ratio !== undefined))
  if (now === undefined || before === undefined) return ""
  const share = now.median / before.median
  const text = `${number(before.median)}x on ${last!.measured}, now ${Math.round(share * 100)} % of that`
  return `\n${line(share < FALLEN ? "FALLEN" : "before", text)}`
}

/** Formats a result as a few lines of text. */
export const table = (result: Result): string => {
  const unit = units[result.unit]
  const rival = (name: string, one: (Figure & { readonly name: string }) | null, ratio: Figure | null) =>
    one === null || ratio === null ? [] : [line(name, `${range(one)}${unit}  [${one.name}]  ratio ${range(ratio)}`)]
  const count = (name: string, ours: Figure) => {
    const peer = result.peerDetails[name]
    return line(name, peer === undefined ? range(ours) : `${range(ours)}  [peer: ${number(peer.median)}]`)
  }
  return [
    `  ${result.workload}`,
    line("ours", `${range(result.ours)}${unit}`),
    ...rival("peer", result.peer, result.ratioPeer),
    ...rival("limit", result.limit, result.ratioLimit),
    ...(result.goal === undefined ? [] : [line("goal", goalText(result))]),
    ...(result.attempts === null ? [] : [count("attempts", result.attempts)]),
    ...Object.entries(result.details).map(([name, one]) => count(name, one)),
    ...result.verdicts.map(({ figure: value, floor, ok, what }) =>
      line(ok ? "ok" : "MISSED", `${what}: ${number(value)}, floor ${floor}`)
    )
  ].join("\n")
}
