/**
 * A store matches takers and tuples later and in steps. The result must equal that of Linda's rule, by which a tuple
 * goes immediately to the first waiting taker that matches. `WEFT_SCALE=full` compares 200,000 random orders.
 */
import { assert, it } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { compare } from "./support/LazyMatching.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 20261128)
const orders = isFullScale ? 200_000 : 5_000
const replay = `WEFT_SEED=${seed}${isFullScale ? " WEFT_SCALE=full" : ""} npx vitest run packages/tuplespace/test/lazyMatching.test.ts`

it(`matching in steps equals Linda's rule (replay: ${replay})`, () => {
  const compared = compare(seed, orders)
  assert.isUndefined(compared.difference)
  assert.isAbove(compared.pairs, orders)
  console.log(`lazy matching: ${compared.orders} orders, ${compared.pairs} takes served, 0 differences`)
}, 600_000)
