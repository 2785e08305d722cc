/**
 * The workloads whose results the documents show. `npm run bench -- all --published` measures them again for each
 * release. No other result is kept, because it would go stale.
 */

export interface Published {
  readonly benchmark: string
  readonly workload: string
}

/** A row of the README's table and chart: one comparison. */
export interface Row extends Published {
  readonly work: string
  readonly store: string
  readonly peer: string
}

/** Returns the rows of one of Weft's stores. */
const on = (
  store: string,
  ...rows: ReadonlyArray<readonly [work: string, peer: string, benchmark: string, workload: string]>
): ReadonlyArray<Row> => rows.map(([work, peer, benchmark, workload]) => ({ work, store, peer, benchmark, workload }))

const distant = "Weft on PostgreSQL, 1 ms each way, 4 processes"
const backlog = "a backlog of 45,000, 2 workers, beside pg-boss with batches of 128"
const eachCall = "beside a transaction for each call"

/** What users ask about most. The best and the worst of all published results belong here. */
export const readmeRows: ReadonlyArray<Row> = [
  ...on("memory", ["transfers", "Effect.tx", "embedded", "memory, transfer"]),
  ...on(
    "file",
    ["transfers, 64 callers", "SQLite, a commit for each", "embedded", `a file, transfer, 64 callers, ${eachCall}`],
    ["transfers, 64 callers", "SQLite, shared commits", "embedded", "a file, transfer, 64 callers"],
    ["typed calls that write", "effect/rpc", "embedded", "typed calls, set, 64 callers"]
  ),
  ...on(
    "PostgreSQL",
    ["transfers, 100,000 accounts", "one SQL statement", "transfers", `${distant}, many accounts`],
    ["transfers, 10 accounts", "one SQL statement", "transfers", `${distant}, transactions`],
    ["running jobs", "pg-boss", "postgres", backlog],
    [
      "a row and a job, by add_job",
      "pg-boss",
      "quiet-clients",
      "a row and a job by add_job, with a worker, 16 clients"
    ],
    [
      "a row and a job, by PostgresTx",
      "pg-boss",
      "quiet-clients",
      "a row and a job by PostgresTx, with a worker, 16 clients"
    ],
    ["workflows, 1 caller", "DBOS", "workflows", "3 steps, 1 caller"],
    ["workflows, 64 callers", "DBOS", "workflows", "3 steps, 64 callers"]
  ),
  ...on("Redis", ["running jobs", "BullMQ", "jobs", "Redis, a backlog, 1 worker with 16 handlers"]),
  ...on("Raft", ["writes, 64 callers", "etcd", "raft-durable", "100 bytes, 64 in flight"])
]

const of = (benchmark: string, ...workloads: ReadonlyArray<string>): ReadonlyArray<Published> =>
  workloads.map((workload) => ({ benchmark, workload }))

/** These are only on the page of results. */
const further: ReadonlyArray<Published> = [
  ...of("jobs", "Redis, 16 callers add jobs", "Redis, a backlog, 1 remote worker with 64 handlers"),
  ...of("embedded", `a file, transfer, ${eachCall}`, "a file, get"),
  ...of("embedded", "typed calls, get, 64 callers", "typed calls, queue, 64 callers"),
  ...of("quiet-clients", "a row and a job by add_job, 16 clients")
]

export const published: ReadonlyArray<Published> = [...readmeRows, ...further]

export const isPublished = ({ benchmark, workload }: Published): boolean =>
  published.some((each) => each.benchmark === benchmark && each.workload === workload)
