/**
 * A process that changes one hot key without a pause: `worker.ts URL INDEX SEED FILE`. It responds to each `Order` with
 * its `Counts`, and writes its history to the file before it ends.
 */
import { writeFileSync } from "node:fs"
import { Effect, Layer, Logger } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain"
import * as History from "@weft/domain/testing/History"
import { Prng } from "@weft/domain/testing/Prng"
import { transact } from "@weft/domain/testing/Workloads"
import * as RemoteStore from "@weft/server/RemoteStore"
import { attemptOf } from "../../packages/domain/src/stm/run/runTransaction.ts"
import { read, write } from "../../packages/domain/testing/workloads/recordedCells.ts"

/**
 * A command from the parent. For a signal's name, the process sends that signal to itself in the middle of its next
 * turn.
 */
export type Order = "count" | "end" | "SIGSTOP" | "SIGKILL"

export interface Counts {
  readonly commits: number
  readonly turns: number
}

const [, , url, index, seed, file] = process.argv as [string, string, string, string, string, string]
// The monotonic clock of the machine is the same in all processes.
const recorder = new History.Recorder({
  now: () => Number(process.hrtime.bigint()),
  firstValue: Number(index) * 1e8 + 1
})
const context = { process: index, prng: new Prng(Number(seed)), recorder, problems: [], attempts: "ignored" as const }
const save = () => writeFileSync(file, History.toLines(recorder.history()))

const main = Effect.gen(function* () {
  const { engine } = yield* Store
  let [commits, order] = [0, "count" as Order]
  const signalInTurn = Effect.withFiber((fiber) => {
    if (order === "count" || order === "end" || engine.contenderOf(attemptOf(fiber)!.transaction).turn === undefined)
      return Effect.void
    const signal = order
    order = "count"
    save()
    writeFileSync(`${file}.signalled`, "")
    return Effect.sync(() => process.kill(process.pid, signal))
  })
  process.on("message", (given: Order) => {
    if (given !== "count") order = given
    process.send!({ commits, turns: engine.stats.turns })
  })
  process.send!("ready")
  const change = (name: string, ops: Array<History.Op>) => Effect.andThen(read(name, ops), write(context, name, 0, ops))
  // A transaction with a name skips its trial run, so both ways to a turn are in the history.
  const label = Number(index) % 2 === 0 ? "change" : undefined
  while (order !== "end") {
    const other = `warm ${context.prng.below(8)}`
    const exit = yield* transact(context, (ops) => Effect.all([change("hot", ops), signalInTurn, change(other, ops)]), {
      label
    })
    if (exit._tag === "Success") commits++
  }
  save()
})

process.on("disconnect", () => process.exit(1))
const backend = url.startsWith("weft:") ? RemoteStore.layer({ url }) : Backends.layer(url)
await Effect.runPromise(Effect.provide(main, Layer.provide(Store.layer(backend), Logger.layer([]))))
process.exit(0)
