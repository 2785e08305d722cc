/** The job queue of `jobs.ts`. `weft serve` loads this module, too. */
import * as Schema from "effect/Schema"
import * as DJobs from "@weft/domain/DJobs"

export const mails = DJobs.make("mails", {
  value: Schema.Struct({ to: Schema.String, id: Schema.Int, addedAt: Schema.Finite })
})
