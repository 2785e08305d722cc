/**
 * Makes the names under which the PostgreSQL store sends notifications. Any user of the database may `LISTEN`, and a
 * namespace may be the name of a tenant. So notifications have only a short hash of such names. Pure.
 */
import { hash } from "node:crypto"
import type { Channel } from "@weft/domain/core/keys/Channels"

const digits = 12

/** The name of a store in a payload. */
export const tagOf = (namespace: string): string => hash("sha256", namespace).slice(0, digits)

/** The same in SQL. */
export const tagSql = (namespace: string): string =>
  `left(encode(sha256(convert_to(${namespace}, 'UTF8')), 'hex'), ${digits})`

/** The name of one channel of a store in a payload. */
export const channelTagOf = (namespace: string, channel: Channel): string => tagOf(JSON.stringify([namespace, channel]))

/**
 * The name for `LISTEN` of the channel with this tag. All channels of a schema share 256 names, because the server
 * compares each notification with all names of each listener.
 */
export const listenNameOf = (schema: string, channelTag: string): string =>
  `weft_${tagOf(schema)}_${channelTag.slice(0, 2)}`

/** The name for `LISTEN` of the inbox of a queue. `schema` is quoted. */
export const inboxNameOf = (schema: string, namespace: string, queue: string): string =>
  `weft_${tagOf(`${schema}/${namespace}/${queue}`)}`

/** The same in SQL. `namespace` and `queue` are expressions. */
export const inboxNameSql = (schema: string, namespace: string, queue: string): string =>
  `'weft_' || ${tagSql(`'${schema}/' || ${namespace} || '/' || ${queue}`)}`
