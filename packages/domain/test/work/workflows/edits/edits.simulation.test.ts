/**
 * Random workflows are killed at random points, and continue unchanged or after a random edit. `Model.ts` and `play.ts`
 * have the laws. `WEFT_SCALE=full` plays 20,000 stories.
 */
import { it } from "vitest"
import { judge } from "./judge.ts"
import { current } from "./play.ts"

/**
 * - 2635: a step restarts while a branch that has lost is in its cleanup, and ends that branch before its child.
 * - 3419: a renamed step loses its race in the replay.
 * - 3861: it does so in one run, and the next run comes to it before that.
 * - 8539, 8743: in a restarted step, a stored signal ends a branch that has yet to come back to its work.
 * - 5534, 10789: a bug starts a child in a cleanup, to which the fixed code does not come.
 * - 6144, 9184: a renamed race ends without waiting.
 * - 725: work that is released as gone holds up its side of a race.
 */
const seeds = [725, 2635, 3419, 3861, 8539, 8743, 5534, 10789, 6144, 9184]
const knownSeeds = process.env["WEFT_HISTORIES"] === undefined ? seeds : []

it("no deploy harms a random workflow, and the check tells beforehand", { timeout: 7_200_000 }, () =>
  judge(current, "edits.simulation", 60, knownSeeds)
)
