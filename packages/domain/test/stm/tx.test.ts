/** Transactions on the stores in memory. Other stores run the same tests, `test/engine/` of the repository. */
import { setups } from "./support.ts"
import { txSuite } from "./txSuite.ts"

for (const setup of setups) txSuite(setup)
