/**
 * Checks the tokens and other options of a server before it starts. Refuses those that would let the wrong client in,
 * or that would have no effect.
 */
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import { denied } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { isLoopback } from "@weft/raft/internal/net"
import { type Identities, nameOf, tokensOf } from "./Authenticator.ts"
import { reachesRawStore } from "./rawStore.ts"
import * as Tokens from "./Tokens.ts"
import { isValidUser } from "../protocol/connection/userNames.ts"

interface Options extends Identities {
  readonly host?: string | undefined
  /** Whether the server is a part of the application's HTTP server, whose address it does not know. */
  readonly isMounted?: boolean | undefined
  readonly allowAnyone?: boolean | undefined
  readonly skipPermissions?: boolean | undefined
  readonly tls?: { readonly ca?: string | undefined } | undefined
  readonly updates?: object | undefined
  readonly maxRequestBytes?: number | undefined
  readonly maxLogins?: number | undefined
  readonly maxSubscriptions?: number | undefined
  readonly rawStore?: boolean | undefined
}

export interface Problem {
  readonly danger: string
  readonly advice: string
}

const createTokenAdvice = "Create one with `weft token create`"

/** Returns why a server must not accept these tokens. */
export const tokenProblem = ({ host = "127.0.0.1", ...identities }: Options): Problem | undefined => {
  for (const [identity, token] of tokensOf(identities)) {
    if (Tokens.isBlank(token))
      return { danger: `A token is empty: that of ${nameOf(identity)}`, advice: createTokenAdvice }
    const [text, hash] = [Redacted.value(token), Redacted.value(Tokens.hash(token))]
    const subject = `A token of ${nameOf(identity)}`
    if (!/^sha256:[0-9a-f]{64}$/.test(hash))
      return { danger: `${subject} starts like a hash, but the rest is not 64 hex digits`, advice: createTokenAdvice }
    if (text.length < Tokens.minLength && !isLoopback(host))
      return {
        danger: `${subject} has fewer than ${Tokens.minLength} characters, so anyone who reaches ${host} could guess it`,
        advice: createTokenAdvice
      }
  }
  return duplicateProblem(identities)
}

/**
 * Returns a problem if a token is listed twice, or a user could be mistaken for another. Empty tokens are ignored,
 * because they let nobody in.
 */
export const duplicateProblem = (identities: Identities): Problem | undefined => {
  const ambiguous = Object.keys(identities.users ?? {}).find((name) => !isValidUser(name))
  if (ambiguous !== undefined)
    return {
      danger: `User ${JSON.stringify(ambiguous)} could get the permissions or the sessions of another user`,
      advice: 'Choose a name that is valid Unicode, is not empty, and does not begin with "login:" or "login/NAME:"'
    }
  const hashes = new Set<string>()
  for (const [identity, token] of tokensOf(identities)) {
    const hash = Redacted.value(Tokens.hash(token))
    if (!Tokens.isBlank(token) && hashes.has(hash))
      return {
        danger: `Two entries have the same token, so ${nameOf(identity)} could get the permissions of another`,
        advice: "Give each one its own"
      }
    hashes.add(hash)
  }
  return undefined
}

/** Returns a problem unless the options say, in exactly one way, what a client's certificate allows. */
const certificateProblem = ({ admin, skipPermissions, tls }: Options, needsToken: boolean): Problem | undefined => {
  const identifiesByCertificate = !needsToken && tls?.ca !== undefined
  if (admin !== undefined && !identifiesByCertificate)
    return {
      danger: "`admin` (--admin) names a certificate, but clients are not identified by certificates here",
      advice: "Leave it out, or set `tls.ca` (--tls-ca) and no tokens or login"
    }
  if (skipPermissions === true && (admin !== undefined || !identifiesByCertificate))
    return {
      danger: "`skipPermissions` (--skip-permissions) needs `tls.ca` (--tls-ca), and no `admin`, tokens or login",
      advice: "Leave it out"
    }
  if (identifiesByCertificate && admin === undefined && skipPermissions !== true)
    return {
      danger:
        "With `tls.ca` (--tls-ca) but no `admin` (--admin), permissions would have no effect: every certificate could use all that the server offers",
      advice:
        "Set `admin` to the common name in the administrator's certificate. If you trust all certificates equally, set `skipPermissions` (--skip-permissions)"
    }
  return undefined
}

/** Returns a problem if there are `updates`, but no credentials that they could replace. */
export const updatesProblem = ({ tls, token, updates, users }: Options): Problem | undefined =>
  updates === undefined || (token ?? users ?? tls) !== undefined
    ? undefined
    : {
        danger: "`updates` only replaces credentials, and there are none, so its tokens would never be checked",
        advice: "Also pass the first credentials as options"
      }

/** Returns a problem if a limit applies to no client that the server can have. */
const limitProblem = (options: Options): Problem | undefined => {
  if (options.maxSubscriptions !== undefined && !reachesRawStore(options, undefined))
    return {
      danger:
        "`maxSubscriptions` (--max-subscriptions) limits only streams of the raw store, which no client reaches here",
      advice: "Leave it out. `maxCalls` (--max-calls) limits the streams of an API"
    }
  const limit = (["maxRequestBytes", "maxLogins"] as const).find((name) => options[name] !== undefined)
  return limit === undefined || options.login !== undefined
    ? undefined
    : {
        danger: `\`${limit}\` limits only end users, and there is no \`login\``,
        advice: "Set `login`, or leave it out"
      }
}

const problemOf = (options: Options): Problem | undefined => {
  const { allowAnyone, host = "127.0.0.1", isMounted, login, tls, token, users } = options
  const needsToken = (token ?? users ?? login) !== undefined
  if (isMounted === true && !needsToken && allowAnyone !== true)
    return {
      danger: "Anyone who reaches your HTTP server could use the whole API",
      advice: "Set `login` or tokens. If the API is public, set `allowAnyone`"
    }
  if (needsToken && login === undefined && tokensOf(options).length === 0)
    return {
      danger: "The list of users is empty and there is no administrator's token, so no client could connect",
      advice: "Add a user, or set a token (WEFT_TOKEN for `weft serve`)"
    }
  const withoutEffect = certificateProblem(options, needsToken) ?? updatesProblem(options) ?? limitProblem(options)
  if (withoutEffect !== undefined) return withoutEffect
  if (needsToken || isLoopback(host) || allowAnyone === true || tls?.ca !== undefined) return tokenProblem(options)
  return {
    danger: `Anyone who reaches ${host} could read and change the data`,
    advice: "Set a token (WEFT_TOKEN for `weft serve`), require client certificates, or listen on 127.0.0.1"
  }
}

/**
 * Fails with `Denied` if anyone could use a server with these options, guess a token, or act as another user. Also if
 * no client could connect, or an option that restricts clients would have no effect.
 */
export const checkSafety = (options: Options): Effect.Effect<void, StoreError> => failIfProblem(problemOf(options))

/** Fails with `Denied` if there is a problem. */
export const failIfProblem = (problem: Problem | undefined): Effect.Effect<void, StoreError> => {
  if (problem === undefined) return Effect.void
  const message = `${problem.danger}. The server was not started. ${problem.advice}`
  return Effect.fail(denied(message))
}
