/** What both systems of `workflows.ts` implement. */
import type { Counts } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

export const signalCount = 10
export const childCount = 10

/** The steps of each workflow, with those of its children. Each step adds 1, so this is also its result. */
export const stepsOf = { fewSteps: 3, manySteps: 50, signals: signalCount, children: 3 * childCount } as const

export type Shape = keyof typeof stepsOf

export interface Settings extends Address {
  readonly shape: Shape
  readonly warmUpExecutions: number
  /** The size of DBOS's pool. */
  readonly connections: number
}

/** The work of a step of the execution `id`. */
export type Step = (id: string, sum: number) => number

export interface Conversation {
  readonly signal: (index: number) => Promise<unknown>
  readonly result: () => Promise<number>
}

export interface Engine {
  /** Starts an execution, and waits for its result. */
  readonly execute: (shape: Exclude<Shape, "signals">, id: string) => Promise<number>
  /** Starts an execution that waits for a signal before each step. */
  readonly startConversation: (id: string) => Promise<Conversation>
  /** How many executions of a workflow have ended, according to the database. */
  readonly ended: (shape: Shape) => Promise<number>
  readonly counts: () => Counts
}
