/** `killedRelay.ts PLAN` runs a worker that kills its process at a commit of its relay. */
import { Effect, Layer, Schema } from "effect"
import { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import * as InboxCells from "@weft/domain/core/InboxCells"
import * as DJobs from "@weft/domain/DJobs"
import { Store } from "@weft/domain/Store"
import * as PostgresBackend from "../../src/PostgresBackend.ts"

export interface Plan {
  readonly place: PostgresBackend.Options
  /** How long after it has sent its second commit the relay dies, in milliseconds. At the latest, it dies at the reply. */
  readonly delayMillis: number
}

export const numbers = DJobs.make("numbers", { value: Schema.Int })

const kill = (): void => void process.kill(process.pid, "SIGKILL")

const isOfRelay = ({ writes }: CommitRequest): boolean =>
  writes.some((write) => write._tag === "Delete" && write.key.startsWith(InboxCells.all.start))

const doomed = Effect.fnUntraced(function* ({ delayMillis, place }: Plan) {
  const backend = yield* PostgresBackend.make(place)
  let commits = 0
  const commit: typeof backend.commit = (requests) => {
    if (!requests.some(isOfRelay) || ++commits < 2) return backend.commit(requests)
    setTimeout(kill, delayMillis)
    return Effect.ensuring(backend.commit(requests), Effect.sync(kill))
  }
  return { ...backend, commit }
})

if (process.argv[1] === import.meta.filename) {
  const store = Store.layer(Layer.effect(Backend, doomed(JSON.parse(process.argv[2]!))))
  await numbers.worker(() => Effect.void).pipe(Effect.provide(store), Effect.runPromise)
}
