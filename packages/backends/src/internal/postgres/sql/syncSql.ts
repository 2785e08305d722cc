/**
 * The SQL with which both procedures that commit begin and end (`commitSql.ts`, `changesSql.ts`). It takes the lock of
 * the store, and lets the batches of all processes share their syncs (group commit).
 *
 * A batch commits asynchronously, which frees the lock. A second transaction of the same call then writes its
 * *receipt*, the row that lets readers see the batch (`receiptsSql.ts`), and waits for the sync. A batch with
 * `keeps_lock` is one synchronous transaction instead. A store is *overdue* if it has waited too long for a receipt.
 */
import { mayHaveListeners } from "./listenersSql.ts"
import { notifyListeners } from "./logSql.ts"
import { requireSync, sqlStates, takeLock } from "./openSql.ts"
import { setLocally, setLockTimeout, storeTimeout, tableTimeout } from "./planSql.ts"
import { loadMissedKeys } from "./readSql.ts"
import { isOverdue, writeReceipt } from "./receiptsSql.ts"
import { endTurn } from "./turnsSql.ts"

export const syncVariables = (schema: string): string => `
  head ${schema}.heads;
  current_version bigint;
  -- Whether the batch is one synchronous transaction, which keeps the lock of the store during its sync. That is always
  -- so within a transaction of the user (is_users). Other SQL does not wait for receipts, and would otherwise see the
  -- rows of the user before they are durable.
  keeps_lock boolean := is_users;
  -- Gets the results of functions that are called only for their effect. An assignment costs less than PERFORM.
  ignored text;`

/**
 * Takes the lock, and sets `head`. A user's transaction is never resent, so it gets a longer timeout for table locks.
 */
export const beginBatch = (schema: string): string => `
  -- At a stricter isolation level, the snapshot would be from before the wait for the lock, and would hide the last
  -- commits. So end this transaction, which has done nothing yet, and begin one at READ COMMITTED.
  if current_setting('transaction_isolation') <> 'read committed' then
    commit;
    set transaction isolation level read committed;
  end if;
  ignored := concat(${setLocally(storeTimeout)},
    ${takeLock(schema)}, case when not is_users then ${setLockTimeout(tableTimeout)} end);
  select * into head from ${schema}.heads where name = namespace;`

/**
 * Fills in the results, notifies listeners and ends the batch's turns. None of this needs the lock. Other processes see
 * the end of a turn together with the receipt.
 */
const completeResults = (schema: string): string => `${loadMissedKeys(schema)}${notifyListeners(schema)}
  if cardinality(ended_turns) > 0 then
    ${endTurn(schema)}
  end if;
  store_version := current_version;
  has_listeners := ${mayHaveListeners(schema)};
  seconds := date_part('epoch', clock_timestamp());`

/**
 * Whether the response must wait for a sync. Even the reply to a conflict or to a read-only request reveals earlier
 * commits, which must be durable first. And the outcome of a rejected request must not be lost either.
 */
const needsSync = "(current_version > head.durable or pg_current_xact_id_if_assigned() is not null)"

/**
 * Makes the response wait until everything that it reports is durable. The synchronous commit is the one that ends the
 * call, because `statement_timeout` would cancel the wait of a `COMMIT` within the procedure for its standby.
 *
 * While a standby is unreachable, each call that gets this far blocks a session of the server. So in an overdue store
 * the batch keeps the lock, and further calls time out waiting for that lock.
 */
export const endBatch = (schema: string): string => `
  if keeps_lock or ${isOverdue} or not ${needsSync} then
    ignored := ${requireSync};
    -- A batch that keeps the lock and has added a row to the log needs no receipt, because that row serves as one.
    if not (keeps_lock and current_version > head.version) and ${needsSync} then${writeReceipt(schema)}
    end if;${completeResults(schema)}
    return;
  end if;
  -- Commit the batch without waiting for the disk, which frees the lock. A second transaction writes the receipt. If
  -- that fails, the batch stays applied, so the error gets a code that tells the process so.
  ignored := set_config('synchronous_commit', 'off', true);
  commit and chain;
  begin
    ignored := concat(${setLocally(tableTimeout)}, ${requireSync});${writeReceipt(schema)}${completeResults(schema)}
  exception when others then
    raise 'a batch was applied, but has no receipt: %', sqlerrm using errcode = '${sqlStates.noReceipt}';
  end;`
