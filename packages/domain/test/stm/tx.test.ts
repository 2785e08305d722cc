/**
 * Runs `txSuite.ts`, the basic tests of transactions, on the stores in memory. `test/engine/` at the repository's root
 * runs it on the other stores.
 */
import { setups } from "./support.ts"
import { txSuite } from "./txSuite.ts"

for (const setup of setups) txSuite(setup)
