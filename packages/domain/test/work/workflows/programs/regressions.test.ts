/**
 * Regression tests for rare bugs that random workflow programs (`Program.ts`) have found. Each program must satisfy
 * `laws.ts`. Its incident, such as a deploy or an interrupt, is injected after each of the first 14 commits in turn.
 */
import { assert, it } from "vitest"
import { judge } from "./judge.ts"
import { type Incident, type Kind, type Node, print, type Scenario } from "./Program.ts"

let nodes = 0
const node = (kind: Kind, ...parts: ReadonlyArray<Node>): Node => ({ kind, id: ++nodes, parts })
const lasting = (millis: number, self: Node): Node => ({ ...self, millis })
const compensable = (body: Node) => node("compensate", body, node("step"))
/** The sleep causes a replay. */
const thenFails = (first: Node) => node("sequence", first, lasting(1_200, node("sleep")), node("fail"))

const checkLaws = (program: Node, incident?: Omit<Incident, "commits">, options?: Partial<Scenario>) => async () => {
  for (let commits = 1; commits <= (incident ? 14 : 1); commits++) {
    const scenario = { seed: 1, program, incidents: incident ? [{ ...incident, commits }] : [], ...options }
    assert.deepStrictEqual(await judge(scenario), [], print(scenario))
  }
}

it(
  "the compensation of a race against a timeout still runs if the workflow fails after a replay",
  checkLaws(thenFails(compensable(lasting(3, node("limit", node("fail"))))))
)

it(
  "a DurableQueue item is compensated although a deploy has stopped its worker",
  checkLaws(
    node(
      "all",
      compensable(node("item")),
      { ...lasting(14, node("transaction")), flaw: { kind: "error" } },
      compensable({ ...node("data"), comes: 1_200 })
    ),
    { kind: "deploy", delay: 9, millis: 500 },
    { seed: 492, twoWorkers: true }
  )
)

it(
  "a replay delivers the interrupt before it runs the steps of finalizers",
  checkLaws(
    node(
      "ensuring",
      node("ensuring", node("compensate", node("step"), lasting(1_200, node("sleep"))), node("transaction")),
      node("transaction")
    ),
    { kind: "interrupt" }
  )
)
