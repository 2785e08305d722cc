/**
 * The SQL by which any transaction adds a job: the function `add_job` inserts a row of the inbox (`core/InboxCells.ts`)
 * into `cells`. Also has the view that shows the inbox, and the functions by which a process finds new rows.
 *
 * The key of a row ends with its *position*, which orders the jobs of a queue. The functions here return SQL text,
 * which `schemaSql.ts` installs.
 */
import type { Inbox } from "@weft/domain/Backend"
import * as InboxCells from "@weft/domain/core/InboxCells"
import type { Key } from "@weft/domain/core/keys/Key"
import { encodePart, typeBytes } from "@weft/domain/core/keys/KeyCodec"
import { sqlFence } from "@weft/domain/core/MoveCells"
import { headerBytes } from "@weft/domain/core/values/ValueCodec"
import { bytesOf, maxKeyBytes } from "../columns.ts"
import { valueOf } from "../largeValues.ts"
import { readSettings } from "../sql/planSql.ts"
import { inboxNameSql, tagOf } from "../tags.ts"
import { lockKeySql, wakeRelaySql } from "./inboxLocks.ts"

/** The SQLSTATE of a call whose namespace has no store. */
const noSuchStore = "WF020"

/** The SQLSTATE of a call whose store is being restored, moves to another location, or has moved. */
const storeHasMoved = "WF021"

/** The name of a queue is a part of each key. */
const maxQueueBytes = 1000

const byteaLiteral = (bytes: Key | Uint8Array): string =>
  `decode('${Buffer.from(typeof bytes === "string" ? bytesOf(bytes) : bytes).toString("hex")}', 'hex')`

const stringStart = String.fromCharCode(typeBytes.string)

/** What a key has before the name of its queue, and between that and the position of a waiting row. */
const [beforeQueue, beforePosition] = [InboxCells.all.start + stringStart, `\0${encodePart("waiting")}${stringStart}`]

const idValue = byteaLiteral(InboxCells.idValue().bytes)

/** Encodes a text as a part of a key. */
const keyPartSql = (text: string): string =>
  `${byteaLiteral(stringStart)} || convert_to(replace(${text}, chr(1), chr(1) || chr(2)), 'UTF8') || ${byteaLiteral("\0")}`

/**
 * The maximum size of a queue's name and a job's id together, in bytes. Beside each row, `add_job` inserts an *id
 * cell*, by which the row is found. Its key contains both, and must stay within `keyBytes`, or no commit could delete
 * it.
 */
const maxNamesBytes =
  maxKeyBytes - InboxCells.all.start.length - InboxCells.idsPart.length - InboxCells.positionLength - 2

/**
 * `toSql` passes the encoded value of a job in the option `encoded`. Up to this many bytes of it don't count towards
 * `maxInboxRowBytes`.
 */
const maxEncodedBytes = 3 * InboxCells.maxInboxRowBytes

/**
 * Before a transaction draws its first position from the sequence, it draws one more number, and takes a shared
 * advisory lock with that number as its key. All its positions are higher. So the lowest key in `pg_locks` shows below
 * which number no new row can appear. The number has this many bits, and the other bits of the key identify the schema.
 */
const numberBits = 48
const lockPrefixOf = (schema: string): number => 0x7000 + Number.parseInt(tagOf(schema).slice(0, 3), 16)

/**
 * A setting that is on while a transaction has the advisory lock described at `numberBits`. A rollback to a savepoint
 * undoes both the setting and the lock.
 */
const hasLockSetting = (schema: string): string => `'weft.adds_${tagOf(schema)}'`

/** Whether a store has the *fence* of a move: the cell that stops `add_job` while the store moves away. */
export const hasFenceSql = (schema: string, store: string): string =>
  `exists (select from ${schema}.cells c where c.store = ${store} and c.key = ${byteaLiteral(sqlFence)})`

export const inboxSequenceSql = (schema: string): string => `
-- Orders the jobs that SQL adds. Unlike the clock, it cannot be set back. The position of a job begins with the epoch,
-- so it does no harm if the sequence starts anew in a new epoch, as it does after a move by logical replication.
create sequence ${schema}.inbox_order;
`

export const inboxViewSql = (schema: string): string => `
-- The jobs that SQL has added, and that no worker has relayed yet. Those with an error were refused.
create or replace view ${schema}.inbox as
select head.name as namespace,
  replace(convert_from(
    substring(c.key from ${beforeQueue.length + 1} for length(c.key) - ${beforeQueue.length + beforePosition.length + InboxCells.positionLength + 1}), 'UTF8'
  ), chr(1) || chr(2), chr(1)) as queue,
  j->>'id' as id, j->'value' as value, (j #- '{options,encoded}')->'options' as options,
  to_timestamp(floor((j->>'addedMillis')::float8) / 1000) as added_at,
  j->>'error' as error
from ${schema}.stores head, lateral (
  -- OFFSET 0 keeps the planner from merging this subquery with the outer query. Otherwise it could evaluate a condition
  -- of the caller first, and so try to parse other cells as JSON.
  select key, value from ${schema}.cells
  where store = head.id and key >= ${byteaLiteral(InboxCells.all.start)} and key < ${byteaLiteral(InboxCells.all.end)}
    and value <> ${idValue} offset 0
) c, lateral (select convert_from(substring(${valueOf(schema, "c.value")} from ${headerBytes + 1}), 'UTF8')::jsonb as j offset 0) r;
`

/**
 * `add_job` reads only `stores`, and takes no lock that a commit of the store takes. So it works at any isolation
 * level, and two callers never conflict.
 *
 * Its cells always get the version 1. Any version would do, because their keys are unique, and so they never replace a
 * cell. A position consists of the first version of the epoch and a number of the sequence, both in hex, and a UUID.
 */
const addJobSql = (schema: string): string => `
-- Adds a job when the caller's transaction commits, and returns its id. The caller needs no right to the tables.
create or replace function ${schema}.add_job(queue text, value jsonb, options jsonb = '{}', namespace text = 'default')
returns text language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  unique_id text := gen_random_uuid();
  given jsonb := coalesce(jsonb_strip_nulls(options), '{}');
  job_id text := coalesce(given->>'id', unique_id);
  job bytea := convert_to(jsonb_build_object(
    'id', job_id, 'addedMillis', round(extract(epoch from clock_timestamp()) * 1000, 3), 'options', given, 'value', value
  )::text, 'UTF8');
  queue_part bytea := ${keyPartSql("queue")};
  id_part bytea := ${keyPartSql("job_id")};
  job_bytes int := length(job) - least(coalesce(octet_length(given->>'encoded'), 0), ${maxEncodedBytes});
  relay_name text := ${inboxNameSql(schema, "namespace", "queue")};
  relay_key int := ${lockKeySql("relay_name")};
  place text;
  store_id int;
  may_have_moved boolean;
begin
  if (octet_length(queue) between 1 and ${maxQueueBytes} and jsonb_typeof(given) = 'object') is not true then
    raise 'A job of Weft needs the name of a queue, of at most ${maxQueueBytes} bytes, and an object as options. No job was added'
      using errcode = 'invalid_parameter_value';
  elsif given->'children' is not null then
    raise 'A job for the queue "%" has children, which could be done and gone before it arrives. No job was added. Add the flow with DJobs.add', queue
      using errcode = 'invalid_parameter_value';
  elsif job_bytes > ${InboxCells.maxInboxRowBytes} then
    raise 'A job for the queue "%" has % bytes, and maxInboxRowBytes is ${InboxCells.maxInboxRowBytes}. No job was added. Pass the key of a row instead', queue, job_bytes
      using errcode = 'program_limit_exceeded';
  elsif length(queue_part) + length(id_part) > ${maxNamesBytes} then
    raise 'A job for the queue "%" has an id of % bytes, which is too long for keyBytes. No job was added', queue, octet_length(job_id)
      using errcode = 'program_limit_exceeded';
  end if;
  -- Once in each transaction, take the lock by which inbox_watermark sees that rows may still appear (see numberBits).
  if current_setting(${hasLockSetting(schema)}, true) is distinct from 'on' then
    perform pg_advisory_xact_lock_shared((${lockPrefixOf(schema)}::bigint << ${numberBits}) + nextval('${schema}.inbox_order')),
      set_config(${hasLockSetting(schema)}, 'on', true);
  end if;
  select s.id, encode(int8send(s.epoch_start) || int8send(nextval('${schema}.inbox_order')), 'hex') || unique_id, s.has_fence
  into store_id, place, may_have_moved from ${schema}.stores s where s.name = namespace;
  if not found then
    raise 'Weft has no store with the namespace "%". No job was added. Check the name, or start a worker first, which creates the store', namespace
      using errcode = '${noSuchStore}';
  elsif may_have_moved then
    if ${hasFenceSql(schema, "store_id")} then
      raise 'The store of Weft with the namespace "%" is being moved or restored, has moved, was closed by copyFrom, or is that of a removed tenant. No job was added. During a restore, try again later. After a move or a copy, add it at the new location, or undo that by "weft move --cancel"', namespace
        using errcode = '${storeHasMoved}';
    end if;
  end if;
  insert into ${schema}.cells values
    (store_id, ${byteaLiteral(InboxCells.all.start)} || queue_part || ${byteaLiteral(encodePart("waiting"))} || ${keyPartSql("place")},
      1, ${byteaLiteral(InboxCells.rowValue("").bytes)} || job),
    (store_id, ${byteaLiteral(InboxCells.all.start)} || queue_part || ${byteaLiteral(InboxCells.idsPart)} || id_part || ${keyPartSql("place")},
      1, ${idValue});
  ${wakeRelaySql("relay_name", "relay_key")}
  return job_id;
end $$;
revoke all on function ${schema}.add_job from public;
`

const readInboxSql = (schema: string): string => `
-- Returns the version at which the epoch of the store began, the prefix of all positions in this epoch, and the lowest
-- position at which an open or future transaction may still add a row.
create or replace function ${schema}.inbox_watermark(namespace text)
returns table (epoch_version float8, epoch_position text, low_position text)
language plpgsql security definer set search_path = pg_catalog, pg_temp ${readSettings} as $$
declare
  -- The next number of the sequence. It must be read before pg_locks: a transaction that has drawn a lower number for a
  -- position has taken its lock before that. So it is either found in pg_locks below, or has ended.
  low bigint := (select last_value + is_called::int from ${schema}.inbox_order);
begin
  -- pg_locks shows the 64-bit key of an advisory lock in two halves, classid and objid, and with objsubid = 1.
  select least(low, min(((classid::bigint << 32) | objid::bigint) & ${2 ** numberBits - 1})) into low from pg_locks
  where locktype = 'advisory' and objsubid = 1 and classid::bigint >> ${numberBits - 32} = ${lockPrefixOf(schema)}
    and database = (select oid from pg_database where datname = current_database());
  return query select s.epoch_start::float8, encode(int8send(s.epoch_start), 'hex'), encode(int8send(s.epoch_start) || int8send(low), 'hex')
  from ${schema}.stores s where s.name = namespace;
end $$;
revoke all on function ${schema}.inbox_watermark from public;

-- Returns for each range of keys whether it has a row. A process that cannot use LISTEN polls its inboxes with this.
create or replace function ${schema}.read_inboxes(namespaces text[], starts bytea[], ends bytea[]) returns boolean[]
language plpgsql stable ${readSettings} as $$
begin
  return array(
    select (
      select true from ${schema}.cells where store = (select id from ${schema}.stores where name = n.name)
        and key >= n.start_key and key < n.end_key limit 1
    ) is true
    from unnest(namespaces, starts, ends) with ordinality n(name, start_key, end_key, position) order by n.position
  );
end $$;
`

export const inboxSql = (schema: string): string => addJobSql(schema) + readInboxSql(schema)

/**
 * Returns the call of `add_job` for the user's own SQL client. Drivers differ in what they send for a parameter of the
 * type `jsonb`, and some would quote the JSON again. So all parameters are text.
 */
export const callOf =
  (schema: string, namespace: string): Inbox["call"] =>
  (queue, value, options) => ({
    strings: [`select ${schema}.add_job(`, "::text, ", "::text::jsonb, ", "::text::jsonb, ", "::text) as id"],
    values: [queue, value, options, namespace]
  })
