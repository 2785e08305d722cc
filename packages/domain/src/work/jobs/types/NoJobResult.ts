import * as Schema from "effect/Schema"

/**
 * A job that you waited for has no result. It is `dead` or `cancelled`, or it was added from SQL and its queue
 * `refused` it. Otherwise it is `gone`: it never existed, was removed, or is done and was not kept. So a job that is
 * gone may have completed.
 */
export class NoJobResult extends Schema.TaggedError<NoJobResult>()("NoJobResult", {
  message: Schema.String,
  /** The id of the job. */
  id: Schema.String,
  /** Why there is no result. A job that is `gone` may have completed. */
  state: Schema.Literals(["dead", "cancelled", "refused", "gone"])
}) {}
