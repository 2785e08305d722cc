/** A process of `contention.ts`: `countProcess.ts STORE`. Answers each `Task` of its parent, and ends with the parent. */
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as Effect from "effect/Effect"
import { openStore } from "./stores.ts"
import { countAll, type Outcome, schedules } from "./WordCount.ts"

export interface Task {
  readonly root: string
  readonly paths: ReadonlyArray<string>
  /** An index into `schedules`. */
  readonly schedule: number
}

// A store remembers its hot keys. Each task opens a new one, so that all schedules begin alike.
const run = ({ paths, root, schedule }: Task): Promise<Outcome> =>
  countAll(root, paths, schedules[schedule]!.retry).pipe(
    Effect.provide([openStore(process.argv[2]!), NodeServices.layer]),
    Effect.runPromise
  )

process.on("message", (task: Task) => void run(task).then((outcome) => process.send?.(outcome)))
process.on("disconnect", () => process.exit())
// The parent handles Ctrl-C.
process.on("SIGINT", () => {})
