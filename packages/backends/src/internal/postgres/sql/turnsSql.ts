/**
 * The SQL by which a PostgreSQL store gives out turns on hot keys (docs/internals/TURNS.md). A turn is a row that
 * expires, so it needs no session, and any batch can end it.
 *
 * A call that waits for a turn first takes an advisory lock for each of its keys. PostgreSQL grants these locks in the
 * order of the requests, so they form a queue for each key. Only the call that has all its locks polls the table, until
 * no other client has a turn on one of its keys.
 */
import { maxTurnWaitMillis, turnLeaseMillis } from "@weft/domain/core/commits/Turns"
import { declared } from "../commitCodec.ts"
import { readSettings, setLockTimeout, tableTimeout } from "./planSql.ts"
import { readParameters, readResults } from "./readSql.ts"

const lease = `interval '${turnLeaseMillis} milliseconds'`

/** About one call in this many deletes the rows of holders that have died. */
const callsPerSweep = 256

export const turnsTableSql = (schema: string): string => `
-- Which client has the turn on which keys, and until when. The primary key orders the turns of a store by that time. So
-- a lookup passes only the rows that have not expired, however many older deleted rows the index still has.
create unlogged table ${schema}.turns (
  name text collate "C" not null, -- of the store
  until timestamptz not null,
  client bytea not null,
  number bigint not null,
  keys bytea[] not null,
  primary key (name, until, client, number)
) with (vacuum_truncate = false);
`

/** Whether the turn in the row `t` is valid at `time`. The upper bound ends turns if the server's clock is set back. */
const isValidAt = (time: string): string =>
  `t.name = namespace and t.until > ${time} and t.until < ${time} + 2 * ${lease}`

/** The valid turns of all clients except `turn_client`, for a `FROM` list. */
export const othersTurns = (schema: string, time = "statement_timestamp()"): string =>
  `${schema}.turns t where ${isValidAt(time)} and t.client <> turn_client`

export const endTurn = (schema: string): string =>
  `delete from ${schema}.turns t where ${isValidAt("statement_timestamp()")} and t.client = turn_client and t.number = any (ended_turns);`

const names = (columns: typeof readParameters): string => columns.map(([name]) => name).join(", ")

const turnParameters = [
  ["turn_client", "bytea"],
  ["turn_number", "bigint"],
  ["turn_keys", "bytea[]"]
] as const

export const turnsSql = (schema: string): string => `
-- Ends some turns of a client. This is a function of its own, because the other clients must see the end before this
-- client waits for its next turn.
create or replace function ${schema}.end_turn(namespace text, turn_client bytea, ended_turns bigint[]) returns void
language plpgsql ${readSettings} as $$
begin
  ${endTurn(schema)}
end $$;

-- Waits for a turn, and then calls read_cells. That call gets a new snapshot, so it sees what was committed during the
-- wait. If the wait takes too long, the function reads all the same, and has_turn is false.
create or replace function ${schema}.read_in_turn(
  ${declared([...readParameters, ...turnParameters], [...readResults, ["has_turn", "boolean"]])}
) language plpgsql ${readSettings} as $$
declare
  first_since timestamptz;
  checked timestamptz;
begin
  begin
    perform ${setLockTimeout(`'${maxTurnWaitMillis}ms'`)};
    -- All calls take their locks in the same order, so that they cannot deadlock.
    perform pg_advisory_xact_lock(id)
    from (select distinct hashtextextended(namespace || encode(k, 'hex'), '${schema}.turns'::regclass::int) as id from unnest(turn_keys) k order by id) ids;
    has_turn := true;
  exception when lock_not_available then
    has_turn := false;
  end;
  perform ${setLockTimeout(tableTimeout)};
  first_since := clock_timestamp();
  while has_turn loop
    checked := clock_timestamp();
    exit when not exists (select from ${othersTurns(schema, "checked")} and t.keys && turn_keys);
    has_turn := checked < statement_timestamp() + interval '${maxTurnWaitMillis} milliseconds';
    -- Sleep for a sixteenth of the time that this loop has waited so far, so that a long wait needs fewer queries.
    -- pg_sleep rounds the time up to a millisecond.
    perform pg_sleep(date_part('epoch', checked - first_since) / 16 + 0.0001);
  end loop;
  if has_turn then
    insert into ${schema}.turns values (namespace, checked + ${lease}, turn_client, turn_number, turn_keys);
    if random() * ${callsPerSweep} < 1 then
      delete from ${schema}.turns t where t.name = namespace and t.until < checked - ${lease};
    end if;
  end if;
  select * into ${names(readResults)} from ${schema}.read_cells(${names(readParameters)});
end $$;
`
