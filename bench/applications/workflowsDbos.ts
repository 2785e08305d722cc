/** The workflows of `workflows.ts` in DBOS. */
import { DBOS } from "@dbos-inc/dbos-sdk"
import { range } from "../support/callers.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import { childCount, type Engine, type Settings, type Step, stepsOf } from "./workflowsModel.ts"

export const openEngine = async ({ connections, port }: Settings, step: Step): Promise<Engine> => {
  /** `before` runs before each step. */
  const inSequence = (name: keyof typeof stepsOf, before?: (index: number) => Promise<unknown>) =>
    DBOS.registerWorkflow(
      async (id: string) => {
        let sum = 0
        for (const index of range(stepsOf[name])) {
          if (before !== undefined) await before(index)
          const given = sum
          sum = await DBOS.runStep(async () => step(id, given), { name: `step ${index}` })
        }
        return sum
      },
      { name }
    )
  const [fewSteps, manySteps] = [inSequence("fewSteps"), inSequence("manySteps")]
  // Each wait has a timeout, whose deadline DBOS stores in a commit of its own.
  const signals = inSequence("signals", (index) => DBOS.recv(`signal ${index}`))
  const children = DBOS.registerWorkflow(
    async (id: string) => {
      const sums = await Promise.all(range(childCount).map((index) => fewSteps(`${id}/${index}`)))
      return sums.reduce((a, b) => a + b)
    },
    { name: "children" }
  )
  const workflows = { fewSteps, manySteps, children }

  DBOS.setConfig({
    name: "bench",
    systemDatabaseUrl: postgresUrl(port),
    systemDatabasePoolSize: connections,
    logLevel: "error"
  })
  await DBOS.launch()
  return {
    execute: async (shape, id) => (await DBOS.startWorkflow(workflows[shape], { workflowID: id })(id)).getResult(),
    startConversation: async (id) => {
      const handle = await DBOS.startWorkflow(signals, { workflowID: id })(id)
      return { signal: (index) => DBOS.send(id, index, `signal ${index}`), result: () => handle.getResult() }
    },
    ended: async (workflowName) =>
      (await DBOS.listWorkflows({ workflowName, status: "SUCCESS", loadInput: false, loadOutput: false })).length,
    counts: () => ({})
  }
}
