/** A module for `weft serve --module` with one job queue. */
import * as Schema from "effect/Schema"
import { DJobs } from "@weft/domain"

export const mails = DJobs.make("mails", { value: Schema.Int })
