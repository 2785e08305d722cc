/** Decodes the JSON that a converter has made, which runs the checks of the Schema. */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaIssue from "effect/SchemaIssue"
import { FastParser } from "@weft/domain/internal"
import { Refusal } from "./Refusal.ts"

const strict = { onExcessProperty: "error" } as const
const format = SchemaIssue.makeFormatterStandardSchemaV1()

const refusalOf = (cause: Cause.Cause<Schema.SchemaError>): Refusal => {
  const error = Option.getOrUndefined(Cause.findErrorOption(cause))
  return error === undefined ? new Refusal(`The Schema failed: ${String(Cause.squash(cause))}`) : firstIssueOf(error)
}

export const firstIssueOf = (error: Schema.SchemaError): Refusal => {
  const { message, path = [] } = format(error.issue).issues[0]!
  const steps = path.map((step) => (typeof step === "number" ? step : String(step)))
  return new Refusal(message, { path: steps, isMismatch: true })
}

/** Gives the Schema the benefit of the doubt if it can't answer here, because it waits or needs a service. */
export const acceptorOf = (ast: SchemaAST.AST): ((json: unknown) => boolean) => {
  const decode = decoderOf(Schema.make<Schema.Codec<unknown, unknown>>(ast))
  return (json) => {
    const decoded = decode(json)
    return Result.isSuccess(decoded) || !decoded.failure.isMismatch
  }
}

export const decoderOf = <A>(codec: Schema.Codec<A, unknown>): ((json: unknown) => Result.Result<A, Refusal>) => {
  const [fast, slow] = [FastParser.decodeOption(codec, strict), Schema.decodeUnknownExit(codec, strict)]
  return (json) => {
    const decoded = fast(json)
    if (Option.isSome(decoded)) return Result.succeed(decoded.value)
    const exit = slow(json)
    return Exit.isSuccess(exit) ? Result.succeed(exit.value) : Result.fail(refusalOf(exit.cause))
  }
}
