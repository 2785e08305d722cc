/** Replicas of a subscription's worker on PostgreSQL go through a poison message, a `kill -9` and a rolling deploy. */
import { fork } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { expect, it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DTopic, Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { directory, kill } from "../../packages/server/test/support/serveProcess.ts"

const news = DTopic.make("news", { value: Schema.String })

const startReplica = Effect.fnUntraced(function* (store: string, diary: string, name: string) {
  const options = { execArgv: ["--no-warnings"], silent: true }
  const child = fork(path.join(import.meta.dirname, "replicaWorker.ts"), [store, diary, name], options)
  yield* Effect.addFinalizer(() => kill(child))
  const replica = { child, output: "" }
  for (const stream of [child.stdout!, child.stderr!]) stream.on("data", (text) => (replica.output += text))
  yield* until(() => replica.output.includes("ready"))
  return replica
})

onPostgres("PostgreSQL", ({ address }) => {
  it.live("each message is handled in order, and only a kill repeats one", () => {
    const store = address()
    return Effect.gen(function* () {
      const diary = path.join(yield* directory, "diary")
      fs.writeFileSync(diary, "")
      const lines = () => fs.readFileSync(diary, "utf8").split("\n").slice(0, -1)
      const untilLine = (line: string) => until(() => lines().includes(line))
      const hold = (value: string) => fs.writeFileSync(`${diary}.${value}`, "")
      const release = (value: string) => fs.rmSync(`${diary}.${value}`)
      for (const value of ["killed", "deployed"]) hold(value)

      const first = yield* startReplica(store, diary, "first")
      yield* news.publishAll(["poison", "killed", "deployed", "last"])
      const failure = /delivery 2 of message (\S+) failed/
      yield* until(() => failure.test(first.output))
      const second = yield* startReplica(store, diary, "second")
      const id = failure.exec(first.output)![1]!
      const skip = Effect.promise(() => runWeft({ WEFT_STORE: store })("topic", "skip", "news", "mail", id))
      expect(yield* skip).toMatchObject({ exitCode: 0 })
      expect(yield* skip).toMatchObject({ exitCode: 1, errors: expect.stringContaining("Nothing was skipped") })

      yield* untilLine("first begin killed")
      yield* kill(first.child)
      release("killed")

      yield* untilLine("second begin deployed")
      yield* startReplica(store, diary, "third")
      second.child.kill("SIGTERM")
      yield* until(() => second.output.includes("stopping"))
      release("deployed")
      yield* until(() => second.child.exitCode !== null && lines().includes("third end last"))

      expect(lines()).toEqual([
        "first begin killed",
        "second begin killed",
        "second end killed",
        "second begin deployed",
        "second end deployed",
        "third begin last",
        "third end last"
      ])
    }).pipe(Effect.provide(Store.layer(Backends.layer(store))))
  })
})
