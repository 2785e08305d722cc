/**
 * A process that runs generated programs: `programWorker.ts URL LEDGER STEPS`. It dies soon after STEPS steps have
 * begun.
 */
import { randomUUID } from "node:crypto"
import { appendFileSync } from "node:fs"
import { Effect, Layer, Logger } from "effect"
import { Backends } from "@weft/backends"
import { Sessions, Store } from "@weft/domain"
import { workers } from "../../packages/domain/test/work/workflows/programs/interpret.ts"
import type { Writer } from "../../packages/domain/test/work/workflows/programs/Ledger.ts"
import { engine } from "../../packages/domain/test/work/workflows/programs/Operator.ts"

/** The monotonic clock is the same for all processes of a machine. */
const now = () => Number(process.hrtime.bigint()) / 1e6

export const ledgerIn = (file: string): Writer => ({
  now,
  unique: () => randomUUID().slice(-12),
  note: (fact) => appendFileSync(file, `${JSON.stringify({ ...fact, at: now() })}\n`)
})

export const engineAt = (address: string) => Layer.provideMerge(engine(), Store.layer(Backends.layer(address)))

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(0))
  const [address, ledger, lastStep] = [process.argv[2]!, ledgerIn(process.argv[3]!), Number(process.argv[4])]
  let steps = 0
  const note: Writer["note"] = (fact) => {
    ledger.note(fact)
    if (fact.what === "begins" && ++steps === lastStep)
      setTimeout(() => process.kill(process.pid, "SIGKILL"), lastStep % 10)
  }
  await Layer.launch(Layer.provide(workers({ ...ledger, note }), engineAt(address))).pipe(
    Effect.provideService(Sessions.Lease, 4_000),
    Effect.provide(Logger.layer([])),
    Effect.runPromise
  )
}
