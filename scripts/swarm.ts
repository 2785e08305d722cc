/** `npm run swarm`: checks all data operations against a model. `--help` has the options. */
import { makeConstantsVariable } from "../test/swarm/constants.ts"

makeConstantsVariable()
const { main } = await import("../test/swarm/command.ts")
process.exitCode = await main(process.argv.slice(2))
