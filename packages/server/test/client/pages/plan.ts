/** A history as plain data, so that a failure can shrink. Any of its steps can be left out. */
import { Prng } from "@weft/domain/testing/Prng"
import { drawYieldBudget } from "../simulation/World.ts"
import { type FaultName, faultNames } from "./faults.ts"
import type { Mutation } from "./Ledger.ts"
import * as Model from "./model.ts"
import type { PageSetup } from "./Page.ts"

export const serverNames = ["s1", "s2"]

export interface Fault {
  readonly name: FaultName
  readonly millis: number
  /** Chooses a query, a team or the like. */
  readonly choice: number
}

export type Action =
  | ({ readonly kind: "mutate" } & Mutation)
  | ({ readonly kind: "fault" } & Fault)
  | { readonly kind: "show" | "hide"; readonly query: Model.QueryName; readonly team: string }
  | { readonly kind: "load more"; readonly team: string }
  | { readonly kind: "write"; readonly edit: Model.Edit }

export type Step = Action & { readonly atMillis: number; readonly page: number }

export interface Plan {
  /** Decides the times of messages and the order of tasks. */
  readonly seed: number
  /** See `World`. */
  readonly meanYieldBudget?: number | undefined
  /** See `Cluster`. */
  readonly storeFaultRate: number | undefined
  readonly hasReplicas: boolean
  /** The probability that a message is delayed, and that it is lost. */
  readonly messageFaultRate: number
  readonly loginMillis: number
  /** The release with which each server starts. */
  readonly releases: ReadonlyArray<Model.Release>
  readonly pages: ReadonlyArray<PageSetup>
  readonly steps: ReadonlyArray<Step>
}

const calmLoginMillis = 8 * 3_600_000

const weighted: ReadonlyArray<FaultName> = [...faultNames, "slow query", "slow query", "member removed", "deploy"]

const teamOf = (prng: Prng) => (prng.chance(0.8) ? "red" : "blue")

const actionOf = (prng: Prng, op: string, release: Model.Release, names: ReadonlyArray<Model.FunctionName>): Action => {
  const team = teamOf(prng)
  const payload = { op, team, id: prng.below(prng.pick([2, 12])), rank: prng.below(10) }
  const roll = prng.unit()
  if (roll < 0.12) return { kind: prng.pick(["show", "hide"] as const), query: prng.pick(Model.queryNames), team }
  if (roll < 0.2) return { kind: "load more", team }
  if (roll < 0.4) {
    const name = prng.pick(["put", "put", "put", "remove", "open"] as const)
    return { kind: "write", edit: { ...payload, name, user: "operator" } }
  }
  return {
    kind: "mutate",
    name: prng.pick(names.filter((name) => name !== "pin" || release === "new")),
    payload: release === "new" && prng.chance(0.15) ? { ...payload, isPrivate: true } : payload,
    isOptimistic: prng.chance(0.85),
    hasKey: prng.chance(0.1)
  }
}

/** A page is most at risk when a fault begins or ends. So most actions are near these moments. */
const stepsOf = (prng: Prng, pages: Plan["pages"]): Plan["steps"] => {
  const steps: Array<Step> = []
  for (const page of pages.keys())
    for (const query of prng.shuffle(Model.queryNames).slice(0, prng.between(1, 3)))
      steps.push({ atMillis: 0, page, kind: "show", query, team: teamOf(prng) })
  const names = ["put", "put", "rename", "remove", ...Model.functionNames.filter(() => prng.chance(0.4))] as const
  const pageOf = () => (prng.chance(0.6) ? 0 : prng.below(pages.length))
  const moments = [prng.below(1000)]
  for (let left = prng.between(1, 4); left > 0; left--) {
    const atMillis = prng.pick(moments) + Math.round(1500 ** prng.unit())
    const millis = prng.chance(0.04) ? prng.between(31_000, 130_000) : Math.round(100 * 60 ** prng.unit())
    steps.push({ atMillis, page: pageOf(), kind: "fault", name: prng.pick(weighted), millis, choice: prng.below(60) })
    moments.push(atMillis, atMillis, atMillis + millis)
  }
  // A page limits its mutations in flight, and some histories must have more.
  for (let left = prng.chance(0.005) ? 300 : prng.between(6, 22); left > 0; left--) {
    const page = pageOf()
    const near = prng.pick(moments) + prng.pick([-1, 1, 1]) * Math.round(1500 ** prng.unit())
    const atMillis = prng.chance(0.25) ? steps.at(-1)!.atMillis : Math.max(0, near)
    steps.push({ atMillis, page, ...actionOf(prng, `e${steps.length}`, pages[page]!.release, names) })
  }
  return steps.sort((a, b) => a.atMillis - b.atMillis)
}

export const planOf = (seed: number): Plan => {
  const prng = new Prng(seed).fork()
  const releases = prng.pick<Plan["releases"]>([["old"], ["new"], ["old", "new"]])
  const pages = Array.from({ length: prng.pick([1, 2, 2, 3]) }, () => ({
    user: prng.pick(Model.users),
    release: prng.pick(releases),
    isBalanced: prng.chance(0.7),
    aheadMillis: prng.chance(0.1) ? prng.pick([-30, -2, 2, 30]) * 3_600_000 : 0,
    latencyMillis: prng.pick([0, 0, 20, 150])
  }))
  const steps = stepsOf(prng, pages)
  const has = (word: string) => steps.some((step) => step.kind === "fault" && step.name.includes(word))
  return {
    seed,
    meanYieldBudget: drawYieldBudget(seed),
    storeFaultRate: has("store") || prng.chance(0.15) ? prng.pick([0, 0, 0.015]) : undefined,
    hasReplicas: has("replica"),
    messageFaultRate: prng.pick([0, 0, 0, 0.02]),
    loginMillis: prng.chance(0.15) ? 6000 : calmLoginMillis,
    releases: serverNames.map(() => prng.pick(releases)),
    pages,
    steps
  }
}

/** Returns a plan that still fails, and from which no single step can be left out. */
export const shrink = async (failing: Plan, fails: (plan: Plan) => Promise<boolean>): Promise<Plan> => {
  let plan = failing
  const attempt = async (change: Partial<Plan>) => {
    if (await fails({ ...plan, ...change })) plan = { ...plan, ...change }
  }
  for (let before = Number.POSITIVE_INFINITY; plan.steps.length < before;) {
    before = plan.steps.length
    if (plan.meanYieldBudget !== undefined) await attempt({ meanYieldBudget: undefined })
    if (plan.messageFaultRate > 0) await attempt({ messageFaultRate: 0 })
    if (plan.storeFaultRate !== undefined) await attempt({ storeFaultRate: undefined })
    if (plan.loginMillis < calmLoginMillis) await attempt({ loginMillis: calmLoginMillis })
    for (const step of plan.steps.toReversed()) await attempt({ steps: plan.steps.filter((each) => each !== step) })
  }
  return plan
}
