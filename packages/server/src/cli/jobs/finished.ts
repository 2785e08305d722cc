/** The commands of `weft job` for jobs that are done: `result`, `retry-all` and `remove-all`. */
import * as Effect from "effect/Effect"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { JobSchemas } from "@weft/domain/internal/client"
import { name, open } from "../collections.ts"
import { inStore, NothingThere, onStore, showStoreError, target } from "../common.ts"
import { printValue } from "../output.ts"

export const result = Command.make(
  "result",
  { ...target, name, id: Argument.String("id") },
  Effect.fnUntraced(function* ({ id, json, name }) {
    const { handle } = yield* open(name, "DJobs")
    const found = yield* Effect.catchTag(handle.awaitResult(id), "NoJobResult", ({ message }) =>
      Effect.fail(new NothingThere({ message }))
    )
    yield* printValue(json, found ?? null)
  }, inStore)
).pipe(Command.withDescription("Waits until a job is done, and prints its result"))

const commandForAll = (command: string, method: "retryAll" | "removeAll", description: string) =>
  Command.make(
    command,
    {
      ...target,
      name,
      state: Flag.Literals("state", JobSchemas.FinishedState.literals).pipe(Flag.withDescription("Which jobs"))
    },
    Effect.fnUntraced(function* ({ json, name, state, ...options }) {
      const write = Effect.flatMap(open(name, "DJobs"), ({ handle }) => handle[method](state))
      yield* printValue(json, yield* onStore(options, write))
    }, showStoreError)
  ).pipe(Command.withDescription(`${description} all jobs in a state, and prints how many`))

export const retryAll = commandForAll("retry-all", "retryAll", "Retries")

export const removeAll = commandForAll("remove-all", "removeAll", "Removes")
