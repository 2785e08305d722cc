/**
 * Compares a client's signature of a function or a query with the server's (`protocol/calls/signatures.ts`). A
 * signature describes the Schemas of its payload, result and error. The *verdict* says whether all calls of that client
 * can work, only some, or none.
 *
 * If the Schema of one side includes that of the other, a value that both accept means the same to both. It is then
 * enough to refuse the individual values that the narrower Schema rejects. The result of a function is the exception:
 * the client decodes it after the commit, when it is too late to refuse.
 */
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import type { Shape } from "@weft/domain/core/values/Shape"
import { jsonDifferences } from "@weft/domain/core/values/ShapeDifference"
import type { StoreError } from "@weft/domain/StoreError"
import type { Member } from "../../collections/Kind.ts"
import { type Compatibility, outdated, type Shapes, type Signature } from "../../protocol/calls/signatures.ts"

type Signed = Pick<Member, "name" | "signature">

type Verdict =
  | { readonly compatibility: Exclude<Compatibility, "none"> }
  | { readonly compatibility: "none"; readonly why: string }

const compareShape = (path: string, written: Shape, read: Shape, mayRefuseValues: boolean): Verdict => {
  const [why] = jsonDifferences(written, read, path)
  if (why === undefined) return { compatibility: "all" }
  return mayRefuseValues && jsonDifferences(read, written, path).length === 0
    ? { compatibility: "some" }
    : { compatibility: "none", why }
}

const compareSignatures = (client: Shapes, server: Shapes): Verdict => {
  if (client.kind !== server.kind) return { compatibility: "none", why: `it is a ${server.kind} on the server` }
  const parts = [
    compareShape("payload", client.payload, server.payload, true),
    compareShape("success", server.success, client.success, server.kind !== "function"),
    compareShape("error", server.error, client.error, true)
  ]
  return (
    parts.find(({ compatibility }) => compatibility === "none") ??
    parts.find(({ compatibility }) => compatibility === "some") ?? { compatibility: "all" }
  )
}

/** A client can send any text. This bounds the work by the size of the server's own Schemas, in characters. */
export const isTooLong = (text: string, own: Signature): boolean => text.length > 4 * own.text.length + 4096

/** The maximum number of signatures of clients that a server caches for one member. Few releases are in use at a time. */
const maxCached = 8

/** Returns a cache for what the server computes from a client's signature and its own. */
export const cachedByText = <A>() => {
  const cacheOf = memoize((_: Signature) => new Map<string, A>())
  return (own: Signature, text: string, compute: () => A): A => {
    const cache = cacheOf(own)
    if (!cache.has(text)) {
      if (cache.size === maxCached) cache.clear()
      cache.set(text, compute())
    }
    return cache.get(text)!
  }
}

const cachedVerdict = cachedByText<Verdict>()

const compare = (text: string, own: string): Verdict => {
  try {
    return compareSignatures(JSON.parse(text), JSON.parse(own))
  } catch {
    return { compatibility: "none", why: "the server can't read the client's description of it" }
  }
}

export const verdictOn = ({ signature }: Signed, text: string): Verdict => {
  const own = signature?.()
  if (own === undefined || text === own.text) return { compatibility: "all" }
  if (isTooLong(text, own)) return { compatibility: "none", why: "the client's Schemas are much larger" }
  return cachedVerdict(own, text, () => compare(text, own.text))
}

/**
 * Fails if no call of a client with this signature can work. Run it only for a caller with the permission to the
 * function or query, because the error shows its Schemas.
 */
export const requireCompatible = (member: Signed, text: string | undefined): Effect.Effect<void, StoreError> =>
  Effect.suspend(() => {
    const verdict = text === undefined ? undefined : verdictOn(member, text)
    return verdict?.compatibility === "none" ? Effect.fail(outdated(member.name, verdict.why)) : Effect.void
  })
