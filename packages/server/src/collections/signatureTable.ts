/**
 * The calls by which a client compares its declarations with those of its server, to notice that the two are of
 * different releases. The *signature* of a function or a query describes its Schemas, and its *digest* is a hash of
 * that (`protocol/calls/signatures.ts`).
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { Compatibility, signaturesTag } from "../protocol/calls/signatures.ts"
import { type Member, rpc } from "./Kind.ts"
import { keepAlive } from "./locks/sessionTable.ts"

type Members = ReadonlyArray<readonly [tag: string, member: Member]>

/**
 * Each function and each query has this call. Its result says something about their Schemas, so it needs their
 * permission.
 */
export const compareCall = () =>
  rpc("read", { text: Schema.String }, Compatibility, ({ text }, server) =>
    Effect.sync(() => server.compatibilityOf(text))
  )

/**
 * Returns a built-in member, which has no handle, if the API has a function or a query. Its call lists the functions
 * and queries whose digest differs from the client's.
 */
export const signatureMembers = (members: Members): Members => {
  if (members.every(([, { signature }]) => signature === undefined)) return []
  const byTag = new Map(members)
  const differing = rpc(
    "read",
    { digests: Schema.Array(Schema.Tuple([Schema.String, Schema.Int])) },
    Schema.Array(Schema.String),
    ({ digests }) =>
      Effect.succeed(
        digests.flatMap(([tag, digest]) => (byTag.get(tag)?.signature?.().digest === digest ? [] : [tag]))
      ),
    keepAlive
  )
  return [[signaturesTag, { name: signaturesTag, store: undefined, table: { differing }, client: () => undefined }]]
}
