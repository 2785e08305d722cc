/** The errors of the API. Each has the body that RealWorld specifies, and its HTTP status. */
import { Effect, type Option, Schema } from "effect"

const fields = { errors: Schema.Record(Schema.String, Schema.Array(Schema.String)) }

export class Unauthorized extends Schema.Error<Unauthorized>("Unauthorized")(fields, { httpApiStatus: 401 }) {}
export class Forbidden extends Schema.Error<Forbidden>("Forbidden")(fields, { httpApiStatus: 403 }) {}
export class NotFound extends Schema.Error<NotFound>("NotFound")(fields, { httpApiStatus: 404 }) {}
export class Taken extends Schema.Error<Taken>("Taken")(fields, { httpApiStatus: 409 }) {}
export class Invalid extends Schema.Error<Invalid>("Invalid")(fields, { httpApiStatus: 422 }) {}
export class Unavailable extends Schema.Error<Unavailable>("Unavailable")(fields, { httpApiStatus: 503 }) {}

export const about = (subject: string, text: string) => ({ errors: { [subject]: [text] } })

export const orNotFound = <A>(subject: string, found: Option.Option<A>) =>
  Effect.mapError(Effect.fromOption(found), () => new NotFound(about(subject, "not found")))
