/**
 * Checks the results and errors of an application's functions and queries against their Schemas, and makes a mismatch a
 * defect.
 *
 * `effect/rpc` would notice the mismatch only when it encodes the response. By then a function has committed. The
 * server would log nothing, and the client would conclude that the server is of another release.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import { FastParser, JsonCodec } from "@weft/domain/internal"
import { typedErrorWithoutSecrets, withFramesOf } from "@weft/domain/internal/client"
import type { Member, Operation } from "../collections/Kind.ts"
import { failuresOf } from "../protocol/protocolError.ts"
import { wire } from "../protocol/Wire.ts"
import { countFailure } from "./errors/countFailure.ts"
import { catchWithCause } from "./errors/catchWithCause.ts"

type Check = (run: Effect.Effect<any, any, any>) => Effect.Effect<any, any, any>

/** Returns a function that tries to encode a value with `schema`, and dies if the value does not match. */
const checkOf = (schema: Schema.Constraint, describe: (value: unknown, issue: string) => string) => {
  const json = JsonCodec.of(wire(schema))
  const [encodeFast, encode] = [FastParser.encodeOption(json), Schema.encodeUnknownEffect(json)]
  return (value: unknown): Effect.Effect<unknown> =>
    Option.isSome(encodeFast(value))
      ? Effect.void
      : Effect.catchEager(encode(value), ({ message }) => Effect.die(new TypeError(describe(value, message))))
}

/**
 * Describes an error that does not match. If no Schema has its tag, the Schema's issue only lists Weft's own errors, so
 * this names the actual error.
 */
const describeError = (error: unknown, issue: string): string => {
  const tag = Predicate.hasProperty(error, "_tag")
    ? String(error._tag)
    : error instanceof Error
      ? error.name
      : typeof error
  const why = issue.includes("ServerDefect") ? "Declare it in the option `error`, or handle it" : issue
  return `its error ${tag} does not match its Schema: ${why}`
}

/**
 * Returns a wrapper for the effect that runs one operation of a member. For a function or a query, the wrapper checks
 * the effect's result or error against the operation's Schemas, and dies if it does not match. For other members, such
 * as collections, it changes nothing: they have decoded their values with the same Schemas.
 */
export const conforming = ({ name, need, store }: Member, { error, mode, success }: Operation): Check => {
  // `need` is the kind of permission that a caller needs. It is "function" for both functions and queries.
  if (need !== "function") return identity
  const checkResult = checkOf(success, (_, issue) => `its result does not match its Schema: ${issue}`)
  const checkError = checkOf(failuresOf(error), describeError)
  const failChecked = (original: unknown, cause: Cause.Cause<unknown>) => {
    // The error is sent to the caller, and is stored as the outcome of the call.
    const shown = error === undefined ? original : typedErrorWithoutSecrets(error, original)
    return Effect.matchCauseEffect(checkError(shown), {
      onSuccess: () => Effect.failCause(shown === original ? cause : withFramesOf(cause, Cause.fail(shown))),
      onFailure: (mismatch) => Effect.failCause(withFramesOf(cause, mismatch))
    })
  }
  // A query's result is checked after its transaction has succeeded. So the reports of this process, which count failed
  // transactions, must be told of a mismatch.
  const checkAndCount = (value: unknown) =>
    Effect.tapCause(checkResult(value), (cause) => countFailure(store!, name, cause))
  // The mode "write" means a function. Its result is checked within its transaction, so a mismatch fails that
  // transaction, and is counted with it.
  return (run) => Effect.tap(catchWithCause(run, failChecked), mode === "write" ? checkResult : checkAndCount)
}
