/**
 * Runs `weft query` for many SQL queries in one process, which has a time zone of its own. Prints the results as JSON.
 */
import { runWeft } from "../../packages/server/test/support/runWeft.ts"

const [address, ...questions] = process.argv.slice(2)
const results = []
for (const sql of questions) results.push(await runWeft({ WEFT_STORE: address! })("query", sql, "--json"))
console.log(JSON.stringify(results))
