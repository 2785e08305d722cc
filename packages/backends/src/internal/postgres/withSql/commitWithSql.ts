/**
 * The SQL function `commit_with_sql`, which commits one request as the last statement of a user's transaction.
 * `commitOn.ts` calls it, and reads its errors.
 */
import { batchParameters, commitParameters, commitResults, declared, replyKinds } from "../commitCodec.ts"
import { changeParameters } from "../fastPath/Changes.ts"
import { requireReadCommitted, sqlStates } from "../sql/openSql.ts"
import { queueTimeout, setLockTimeout } from "../sql/planSql.ts"

/** The SQLSTATEs that it raises. The detail of `notAccepted` is a `NotAccepted` as JSON. */
export const withSqlStates = { notAccepted: "WF010", otherDatabase: "WF011" } as const

/** The part of the result of `commit_batch` that explains a reply other than `Committed`. Keys are in hex. */
export interface NotAccepted {
  readonly store_version: number
  readonly lowest_base: number
  readonly replies: ReadonlyArray<number>
  readonly keys: ReadonlyArray<string>
}

/** Tells a database from all others, also from its copies. It changes when the server restarts. */
export const databaseIdSql = `current_database() || '@' || extract(epoch from pg_postmaster_start_time())`

const fastParameters = changeParameters.map(([name, type]) => [`fast_${name}`, type] as const)

const names = (...columns: ReadonlyArray<readonly [string, string]>): string => columns.map(([name]) => name).join(", ")

export const commitWithSql = (schema: string): string => `
-- Like commit_batch for one request, but it aborts the transaction unless the request is accepted. The process sends
-- COMMIT in the same message, so the lock of the store is never held while the server waits for a client.
-- The arguments whose names begin with fast are those of commit_changes, or null if the request is not simple enough
-- for that procedure. It is tried first. If it commits the request, the result has no replies.
create or replace function ${schema}.commit_with_sql(
  ${declared([...commitParameters, ...batchParameters, ...fastParameters, ["database_id", "text"]], commitResults)}
) language plpgsql as $$
begin
  if database_id <> ${databaseIdSql} then
    raise 'The server has restarted, or the store of Weft is in another database. Weft checks which' using errcode = '${withSqlStates.otherDatabase}';
  end if;
  ${requireReadCommitted}
  -- Run the deferred constraint checks of the user now, before the lock of the store is taken. They may be slow, or
  -- wait for other transactions, and at COMMIT they would do so while all other commits wait for the lock.
  set constraints all immediate;
  -- This transaction keeps the lock of the store during its sync, and PostgreSQL grants a lock in the order of arrival.
  -- So such transactions first queue for a second lock. Other commits then wait for at most one of them.
  perform ${setLockTimeout(queueTimeout)}, pg_advisory_xact_lock('${schema}.log'::regclass::int, hashtext(namespace));
  if fast_client_name is not null then
    call ${schema}.commit_changes(${names(...commitParameters, ...fastParameters)}, true, ${names(...commitResults)});
    if store_version is not null then
      return;
    end if;
  end if;
  call ${schema}.commit_batch(${names(...commitParameters, ...batchParameters)}, true, ${names(...commitResults)});
  if store_version is null then
    raise 'The store of Weft is in another epoch, or is another store. Weft checks which' using errcode = '${sqlStates.notOpen}';
  elsif replies[1] <> ${replyKinds.committed} then
    raise 'The store of Weft has not accepted this transaction, usually because of a conflict' using
      errcode = '${withSqlStates.notAccepted}',
      detail = json_build_object(
        'store_version', store_version::bigint,
        'lowest_base', lowest_base::bigint,
        'replies', replies::bigint[],
        'keys', array(select encode(k, 'hex') from unnest(taken_keys) k)
      );
  end if;
end $$;
`
