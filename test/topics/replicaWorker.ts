/** A replica of `replicas.chaos.test.ts`: `replicaWorker.ts STORE DIARY NAME`. It stops gracefully at SIGTERM. */
import * as fs from "node:fs"
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import { Effect, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DTopic, Store } from "@weft/domain"

const [, , store = "", diary = "", name = ""] = process.argv

process.on("disconnect", () => process.exit(1))
process.channel!.unref()

const note = (line: string) => Effect.sync(() => fs.appendFileSync(diary, `${name} ${line}\n`))

/** The test holds a handler by a file with the name of its message. */
const untilReleased = (value: string) =>
  Effect.repeat(Effect.sleep(10), { while: () => fs.existsSync(`${diary}.${value}`) })

const handle = ({ value }: DTopic.Message<string>) =>
  value === "poison"
    ? Effect.fail("no such address")
    : Effect.all([note(`begin ${value}`), untilReleased(value), note(`end ${value}`)])

Effect.gen(function* () {
  const { worker } = yield* DTopic.make("news", { value: Schema.String }).subscribe("mail")

  yield* Effect.forkScoped(worker(handle, { grace: "10 minutes" }))
  yield* Effect.addFinalizer(() => Effect.log("stopping"))
  return yield* Effect.andThen(Effect.log("ready"), Effect.never)
}).pipe(Effect.scoped, Effect.provide(Store.layer(Backends.layer(store))), NodeRuntime.runMain)
