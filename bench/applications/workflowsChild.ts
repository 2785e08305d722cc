/** The process of `workflows.ts`. */
import { strict as assert } from "node:assert"
import { CALLERS, range, serveApplication } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import { type Settings, signalCount, type Step, stepsOf } from "./workflowsModel.ts"

// The parent passes `Settings`.
const settings = childSettings() as Settings
const { shape, system, warmUpExecutions } = settings

let [started, steps] = [0, 0]
/** For each execution with signals, what tells its caller that a step has run. */
const onStep = new Map<string, () => void>()

const step: Step = (id, sum) => {
  steps++
  onStep.get(id)?.()
  return sum + 1
}

const { openEngine } = await (system === "DBOS" ? import("./workflowsDbos.ts") : import("./workflowsWeft.ts"))
const engine = await openEngine(settings, step)

/** Sends each signal when the step after the last one has run, so that the execution has to wait for it. */
const converse = async (id: string): Promise<number> => {
  const { result, signal } = await engine.startConversation(id)
  for (const index of range(signalCount)) {
    const { promise: hasStepped, resolve } = Promise.withResolvers<void>()
    onStep.set(id, resolve)
    await Promise.all([signal(index), hasStepped])
  }
  onStep.delete(id)
  return result()
}

const once = async (): Promise<void> => {
  const id = `execution ${started++}`
  const result = await (shape === "signals" ? converse(id) : engine.execute(shape, id))
  assert.equal(result, stepsOf[shape], `The result of ${id} is wrong`)
}

const warmUp = async (): Promise<void> => {
  while (started < warmUpExecutions) await once()
}

serveApplication({
  load: () => Promise.all(range(CALLERS).map(warmUp)),
  once,
  acknowledged: () => {
    assert.equal(steps, started * stepsOf[shape], "A step has run twice, or not at all")
    return started
  },
  stored: () => engine.ended(shape),
  counts: engine.counts
})
