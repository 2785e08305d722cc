/**
 * The SQL with which both procedures that commit check a range against the commits before their batch. The range is
 * from `start_key` to `end_key`. `head` is the store's row of the view `heads`, as it was before the batch.
 */
import { field, settingFields } from "../commitCodec.ts"

const setting = field("settings", "1", settingFields)

/** Whether the log may lack commits after a version. A range that was read then is checked by its entries. */
export const isForgotten = (version: string): string =>
  `${version} < greatest(head.log_start, head.version - ${setting.recentCommits})`

/** Whether the log has a change in the range after a version. */
export const hasLoggedChange = (schema: string, version: string): string => `exists (
          select from (
            select unnest(l.keys) as key, unnest(l.versions) as version from ${schema}.log l
            where l.store = head.id and l.version > ${version}
          ) c where c.version > ${version} and c.key >= start_key and c.key < end_key
        )`

/** Encodes the keys and versions that a query finds, as `encodeEntries` of `commitCodec.ts` does. */
export const encodedEntries = (query: string): string => `(
          select coalesce(string_agg(int4send(length(e.key)) || e.key || float8send(e.version), '' order by e.key), '')
          from (${query}
          ) e
        )`
