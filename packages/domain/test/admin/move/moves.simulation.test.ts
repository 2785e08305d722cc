/**
 * Moves a store between locations under load and random faults (`History.ts`): 40 moves by default, 5,000 with
 * `WEFT_SCALE=full`. `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { expect, it } from "vitest"
import { chooseSeed } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { faultsOf, movesPerHistory } from "./History.ts"

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 5_000 : 40) / movesPerHistory)
const first = chooseSeed()

it(
  `nothing is lost or counted twice, no read is stale, and locks stay exclusive, in ${count * movesPerHistory} moves`,
  { timeout: 3_600_000 },
  async () => {
    for (let seed = first; seed < first + count; seed++)
      expect(
        await faultsOf(seed),
        `replay: WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run moves.simulation`
      ).toEqual([])
  }
)
