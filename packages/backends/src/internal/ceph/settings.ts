/** Reads the settings of the Ceph store from a URL. */
import * as Schema from "effect/Schema"
import type * as CephBackend from "../../CephBackend.ts"
import * as Settings from "../../Settings.ts"
import { splitUrl } from "../shared/urlSecrets.ts"

const { Count, StoreLimits, Whole } = Settings

/** Settings of the store `ceph`. */
export const CephSettings = Schema.Struct({
  monitors: Schema.NonEmptyString,
  pool: Schema.NonEmptyString,
  ...Settings.optional({
    name: Schema.NonEmptyString,
    client: Schema.NonEmptyString,
    key: Settings.Secret,
    responseTimeout: Settings.Duration,
    retries: Count,
    cacheBytes: Count,
    maxWriteBytes: Whole,
    flushRows: Whole,
    shardCells: Whole,
    limits: StoreLimits
  } satisfies Settings.FieldsFor<CephBackend.Options, "monitors" | "pool">)
})

/** Reads `//client:key@monitor,monitor/pool?name=desk`. */
export const cephFromText = (text: string): unknown => {
  const { credentials, location, query } = splitUrl(text)
  const [, client, key] = (credentials === undefined ? undefined : /^([^:]*)(?::(.*))?$/s.exec(credentials)) ?? []
  const [, monitors, pool] = /^([^/]*)\/?(.*)$/s.exec(location) ?? []
  const given = Object.entries({ monitors, pool, client, key }).filter(([, value]) => value !== undefined)
  return { ...Settings.fromQuery(query), ...Object.fromEntries(given) }
}
