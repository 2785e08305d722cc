/** Measures an application: processes whose callers work on one system, and a check of what the system has stored. */
import type { Measure } from "../lib.ts"
import { type ApplicationApi, type Plan, rateOfCallers, warmUpByCount } from "./callers.ts"
import { type Child, withChildren } from "./children.ts"
import { onSystem, type Options, type Started } from "./systems.ts"

export interface Load<Stored, Acknowledged> {
  /** Calls `answerAs`. Its settings are the system's address and `settings`. */
  readonly program: string
  readonly settings?: object
  readonly processes: number
  /** In all processes together. */
  readonly callers?: number
  /** Multiplies the warm-up. V8 optimizes after a number of calls, and processes that wait for each other make few. */
  readonly warmUps?: number
  /** So many operations come before that warm-up, times the scale. So a slow machine gets as warm as a fast one. */
  readonly warmUpOperations?: number
  /** Throws if the system does not have what it has acknowledged to the processes. */
  readonly check: (stored: Stored, acknowledged: ReadonlyArray<Acknowledged>) => void
}

/** Operations per second on a system that has been started. */
export const rateOn = <Stored, Acknowledged>(
  { address, counts }: Started,
  load: Load<Stored, Acknowledged>,
  seconds: number,
  scale: number
): Promise<Measure> => {
  const { callers, check, processes, program, settings, warmUpOperations = 0, warmUps = 1 } = load
  const use = async (children: ReadonlyArray<Child<ApplicationApi<Stored, Acknowledged>>>) => {
    const first = children[0]!
    await first.call("load")
    await Promise.all(children.map((child) => child.call("prepare")))
    const each = children.map((child) => (plan: Plan) => child.call("run", plan))
    await warmUpByCount(each, warmUpOperations * scale, callers)
    const measure = await rateOfCallers(each, counts, { seconds, scale: scale * warmUps, callers })
    const acknowledged = await Promise.all(children.map((child) => child.call("acknowledged")))
    check(await first.call("stored"), acknowledged)
    return measure
  }
  return withChildren({ program, settings: { ...address, ...settings }, count: processes }, use)
}

/** The same on a new system. */
export const rateOfApplication =
  <Stored, Acknowledged>(options: Options, load: Load<Stored, Acknowledged>) =>
  (seconds: number, scale: number): Promise<Measure> =>
    onSystem(options, (started) => rateOn(started, load, seconds, scale))
