/**
 * How a call names the session that it runs under, and the locks that fence it. A client chooses the name of its session.
 * The name is a secret: the store has only the user and the hash of the name. So nobody can name the session or a lock
 * of another client.
 */
import * as Schema from "effect/Schema"
import { hasCode } from "@weft/domain/internal/errors"

export const sessionHeader = "weft-session"
export const fencesHeader = "weft-fences"
export const foreignFencesHeader = "weft-foreign-fences"

/** The name of a session, or of a series of requests. */
export const Name = Schema.String.check(Schema.isPattern(/^[\w-]{1,64}$/))

/** The position of a request in its queue, as a part of a key: 11 bytes. */
export const RequestStamp = Schema.String.check(Schema.isPattern(/^[\0-\xff]{11}$/))

/** What a request waits for. */
export const RequestKind = Schema.Literals(["lock", "modes", "barrier"])

/** `store` is the key of a store's service, such as `@weft/Store/default`. */
const Session = Schema.Struct({ store: Schema.String, session: Name })
const Fence = Schema.Struct({ ...Session.fields, kind: RequestKind, stamp: RequestStamp })

/**
 * A lock that was taken through another client or a `Store`, by the location of its store and the key of its cleanup
 * action. Neither is a secret, so a client may send them to a server that turns out to have another store.
 */
export const ForeignFence = Schema.Struct({ location: Schema.String, actionKey: Schema.String })

export type SessionName = typeof Session.Type
export type FenceName = typeof Fence.Type

export const SessionHeader = Schema.fromJsonString(Session)
export const FencesHeader = Schema.fromJsonString(Schema.Array(Fence))
export const ForeignFencesHeader = Schema.fromJsonString(Schema.Array(ForeignFence))

/** `Store.key`, for a client that loads no engine. */
export const defaultStoreKey = "@weft/Store/default"

/**
 * The name under which a server offers the calls that open, renew and close the sessions in a store. It shares a
 * namespace with the application's API, and equals none of its names.
 */
export const sessionsTag = (store: string): string => `sessions of ${store}`

/** Whether a call did nothing, because the store does not have its session. */
export const hasNoSession = (error: unknown): boolean => hasCode(error, "SessionEnded")
