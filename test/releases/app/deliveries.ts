/** Items of queues, messages of subscriptions, and tuples. */
import { Effect } from "effect"
import { any } from "@weft/tuplespace/TupleSpace"
import { until } from "../../../packages/domain/test/support/until.ts"
import { Handles } from "./api.ts"
import { count, type Feature, graceful, handle, has, taskOf } from "./Feature.ts"

export const items: Feature = {
  tasks: ["item 1", "item 2", "early", "late"],
  write: Effect.fnUntraced(function* (batch) {
    const { queue, ranked } = yield* Handles
    yield* queue.offerAll([taskOf(batch, "item 1"), taskOf(batch, "item 2")])
    yield* ranked.offer(taskOf(batch, "late"), { priority: 2 })
    yield* ranked.offer(taskOf(batch, "early"), { priority: 1 })
  }),
  inspect: (batch) =>
    Handles.use(({ ranked }) => has(ranked.values(), [taskOf(batch, "early"), taskOf(batch, "late")])),
  takers: (hang) => [Handles.use(({ queue }) => queue.process(() => hang))],
  work: () =>
    Handles.use(({ queue, ranked }) =>
      Effect.all([queue.worker(handle, graceful), ranked.worker(handle, graceful)], { concurrency: 2 })
    )
}

const subscription = Handles.use(({ notices }) => notices.subscribe("billing", { from: "start" }))
const notices = ["notice 1", "notice 2", "notice 3"]

export const messages: Feature = {
  tasks: notices,
  write: (batch) =>
    Effect.andThen(
      subscription,
      Handles.use((handles) => handles.notices.publishAll(notices.map((name) => ({ batch, name }))))
    ),
  takers: (hang) => [Effect.flatMap(subscription, (billing) => billing.process(() => hang))],
  work: () => Effect.flatMap(subscription, (billing) => billing.worker(({ value }) => count(value), graceful))
}

export const tuples: Feature = {
  tasks: ["tuple 1", "tuple 2"],
  write: (batch) =>
    Handles.use(({ tuples }) =>
      Effect.forEach(["tuple 1", "tuple 2"], (name) => tuples.out(["task", batch, taskOf(batch, name)]))
    ),
  takers: (hang) => [Handles.use(({ tuples }) => tuples.process(["task", any, any], () => hang))],
  work: (batch) =>
    Handles.use(({ tuples }) => tuples.worker(["task", batch, any], ([, , task]) => handle(task), graceful)),
  check: () => Handles.use(({ tuples }) => until(tuples.count(["task", any, any]), (left) => left === 0))
}
