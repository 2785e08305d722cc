/** A process of `file-processes`: `contendedChild.ts FILE FIBERS SECONDS`. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DRef from "@weft/domain/DRef"
import * as Tx from "@weft/domain/Tx"
import { onFile } from "../support/disk.ts"
import { measureTogether } from "../support/processes.ts"

/** Additional bytes, so that the cell has about 1 kB. */
const PAD_BYTES = 1000
const Counted = Schema.Struct({ n: Schema.Int, pad: Schema.String })
export const counted = (n: number) => ({ n, pad: "x".repeat(PAD_BYTES) })
export const cell = DRef.make("cell", { value: Counted, initial: counted(0) })

const run = (fibers: number, seconds: number) => {
  let attempts = 0
  const one = Tx.transact(
    Effect.flatMap(cell.get, ({ n }) => {
      attempts += 1
      return cell.set(counted(n + 1))
    })
  )
  return Effect.andThen(cell.get, measureTogether(one, { fibers, seconds, attempts: () => attempts }))
}

if (process.argv[1] === import.meta.filename) {
  const [, , file, fibers, seconds] = process.argv as [string, string, string, string, string]
  await onFile(file, run(Number(fibers), Number(seconds)))
  process.disconnect!()
}
