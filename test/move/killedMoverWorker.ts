/** Moves a store, and kills itself in a phase: `killedMoverWorker.ts FROM TO PHASE`. */
import { Effect } from "effect"
import * as Backends from "@weft/backends/Backends"
import { locationName } from "@weft/backends/internal"
import * as Move from "@weft/domain/Move"

const [from = "", to = "", last] = process.argv.slice(2)

const onProgress = ({ cells, phase }: Move.Progress) =>
  Effect.sync(() => {
    // A part of the copy must be there, so that the next mover finds a target that is not empty.
    if (phase === last && (phase !== "copy" || cells > 0)) process.kill(process.pid, "SIGKILL")
  })

await Effect.runPromise(
  Move.run({ from: Backends.layer(from), to: Backends.layer(to), name: locationName(to), onProgress })
)
