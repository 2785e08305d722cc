/** Words for what an action on jobs has done, where that is less than its button suggests. */
import type { Queue } from "../src/protocol/operators/AdminResponses.ts"
import { holdOf } from "./lists.ts"
import type { Message } from "./parts.tsx"

/** `done` tells that work is ready to start. `then` follows it, unless the queue keeps that work from starting. */
export const madeReady = (queue: Queue, done: string, then = ""): string | Message => {
  const hold = holdOf(queue)
  return hold === undefined
    ? `${done} ${then}`.trim()
    : { tone: "warn", text: `${done} Nothing starts while the queue is ${hold}.` }
}

/** An active job is cancelled or removed only when its handler has ended. */
export const askedToStop = (jobs: string): Message => ({
  tone: "warn",
  text: `Asked ${jobs} to stop. A job stays active until its handler has ended.`
})
