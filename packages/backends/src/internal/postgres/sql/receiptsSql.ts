/**
 * SQL fragments that tell which commits of a store are durable, and hide the commits that are not durable yet from
 * readers.
 *
 * PostgreSQL shows an asynchronous commit before it is on disk, so a crash can still lose it. A *receipt* proves that a
 * version is durable. It is a row of `cells` that names the version, and a synchronous transaction writes it after the
 * commit of that version. PostgreSQL shows such a row only when the disk and the synchronous standbys have it, and with
 * it all earlier commits. A batch that commits synchronously needs no receipt: its row of the log says that it is
 * durable.
 */

/**
 * The number under which `cells` has the receipts of a store. It is the id of no store, because the lowest two bits of
 * each id are 1.
 */
export const receiptsIdOf = (id: string): string => `${id} - 2`

/** The highest durable version of the store `s`, whose last row of the log is `l`. */
export const durableVersion = (schema: string): string => `coalesce(case when l.durable < l.version then (
    select version from ${schema}.cells
    where store = ${receiptsIdOf("s.id")} and key >= int8send(l.durable + 1) and key < int8send(l.version + 1)
    order by key desc limit 1
  ) end, l.durable, s.log_start)`

/**
 * Whether the store `head` (its row of the view `heads`) has waited too long for a receipt. Either the writer's session
 * has ended, or a standby is unreachable.
 */
export const isOverdue = `(head.durable < head.version and head.waits_since < statement_timestamp() - interval '5 seconds')`

/**
 * The value of `waits_since` for the next row of the log: since when the store has waited for a receipt. If each batch
 * began the wait anew, a store with steady commits would never be overdue.
 */
export const waitsSince = `case when head.durable < head.version and head.durable = head.logged_durable then head.waits_since end`

/**
 * The key includes the id of the transaction, so that two inserts of a receipt for one version don't block each other.
 */
const receiptKey = (version: string): string => `int8send(${version}) || xid8send(pg_current_xact_id())`

const insertReceipt = (schema: string, version: string): string =>
  `insert into ${schema}.cells values (${receiptsIdOf("head.id")}, ${receiptKey(version)}, ${version}, '')`

/**
 * Writes the receipt for `current_version`. A batch that has changed only its client's row must wait for a sync, too, and
 * PostgreSQL syncs only for a transaction that writes. So such a batch writes a dummy receipt. That might never be
 * trimmed, so it is deleted immediately.
 */
export const writeReceipt = (schema: string): string => `
      if current_version > head.durable then
        ${insertReceipt(schema, "current_version")};
      else
        ${insertReceipt(schema, "0")};
        delete from ${schema}.cells where store = ${receiptsIdOf("head.id")} and key = ${receiptKey("0")};
      end if;`

/**
 * Deletes the receipts whose versions the last row of the log already records as durable. The lower bound keeps the
 * scan away from old dead rows.
 */
export const trimReceipts = (schema: string): string => `
      delete from ${schema}.cells
      where store = ${receiptsIdOf("head.id")} and key >= int8send(head.log_start) and key < int8send(head.durable + 1);`

export const undoVariables = `
  -- The cells as they were at the durable version, for the keys that later commits have replaced or deleted.
  undo_keys bytea[];
  undo_versions bigint[];
  undo_values bytea[];`

/** The cells of `undoVariables`, for a `FROM` list. */
export const undoneCells = "unnest(undo_keys, undo_versions, undo_values) u(key, version, value)"

/** Sets `undoVariables`, for the keys `u.key` that meet a condition. They stay null if there are none. */
export const loadUndo = (schema: string, isWanted: string): string => `
  if head.durable < head.version then
    select array_agg(u.key), array_agg(u.version), array_agg(u.value) into undo_keys, undo_versions, undo_values
    from (
      select unnest(l.keys) as key, unnest(l.old_versions) as version, unnest(l.old_values) as value
      from ${schema}.log l where l.store = head.id and l.version > head.durable
    ) u where u.version between 1 and head.durable and (${isWanted});
  end if;`
