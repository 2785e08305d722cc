/** All benchmarks. Each is loaded only when it runs, so that a broken one does not affect the others. */
import type { Needed } from "../packages/backends/test/services/kit.ts"
import { postgres } from "../packages/backends/test/services/postgres.ts"
import { compiler } from "../packages/backends/test/services/slowDisk.ts"
import type { Workload } from "./lib.ts"

export interface Benchmark {
  readonly title: string
  /** What must be installed. A benchmark installs nothing. */
  readonly needs?: ReadonlyArray<Needed>
  /** Its subjects start processes for all their work, so the runner starts none for them. */
  readonly isApplication?: true
  /** Runs once, before all repetitions. */
  readonly prepare?: () => Promise<void>
  readonly load: () => Promise<ReadonlyArray<Workload>>
}

const ruby = { program: "ruby", packages: ["ruby"] }
const redis = { program: "redis-server", packages: ["redis-server"] }
const ceph = { program: "ceph-osd", packages: ["ceph-mon", "ceph-osd", "librados2"] }
const etcd = { program: "etcd", packages: ["etcd-server"] }
const pySyncObj = { program: "syncobj_admin", packages: ["python3-pysyncobj"] }

const workloadsOf = async (...modules: ReadonlyArray<Promise<{ readonly workloads: ReadonlyArray<Workload> }>>) =>
  (await Promise.all(modules)).flatMap(({ workloads }) => workloads)

export const benchmarks: Readonly<Record<string, Benchmark>> = {
  orders: {
    title: "TPC-C's orders and payments, beside PostgreSQL and SQLite",
    needs: [postgres, redis],
    isApplication: true,
    load: () => workloadsOf(import("./applications/orders.ts"))
  },
  transfers: {
    title: "transfers among few and many accounts, in four processes and as functions of a server, beside SQL by hand",
    needs: [postgres],
    isApplication: true,
    load: () => workloadsOf(import("./applications/transfers.ts"))
  },
  neighbour: {
    title: "a client's server functions on PostgreSQL beside an unrelated writer, against effect/rpc with plain SQL",
    needs: [postgres],
    isApplication: true,
    load: () => workloadsOf(import("./applications/neighbour.ts"))
  },
  burst: {
    title: "a burst on a hot key while requests keep arriving, beside SQL with row locks",
    needs: [postgres],
    isApplication: true,
    load: () => workloadsOf(import("./applications/burst.ts"))
  },
  "hand-overs": {
    title: "a mutex and a semaphore between processes, beside a list in Redis",
    needs: [redis, postgres],
    isApplication: true,
    load: () => workloadsOf(import("./applications/handOvers.ts"))
  },
  requests: {
    title: "the latency of single requests of a web service, beside ioredis and BullMQ",
    needs: [redis],
    isApplication: true,
    load: () => workloadsOf(import("./applications/requests.ts"))
  },
  retwis: {
    title: "timelines of a clone of Twitter, beside ioredis and SQLite",
    needs: [redis],
    isApplication: true,
    load: () => workloadsOf(import("./applications/retwis.ts"))
  },
  "cold-start": {
    title: "a new process adds one job, beside BullMQ",
    needs: [redis],
    isApplication: true,
    prepare: async () => {
      if (!(await (await import("../scripts/build.ts")).build())) throw new Error("The packages could not be built.")
    },
    load: () => workloadsOf(import("./applications/coldStart.ts"))
  },
  jobs: {
    title: "a backlog and a light load of jobs, beside BullMQ",
    needs: [redis],
    isApplication: true,
    load: () => workloadsOf(import("./applications/jobs.ts"))
  },
  workflows: {
    title: "durable workflows with steps, signals and children on PostgreSQL, beside DBOS",
    needs: [postgres, compiler],
    isApplication: true,
    load: () => workloadsOf(import("./applications/workflows.ts"))
  },
  "idle-tenants": {
    title: "the CPU time of 100 idle tenants, each with a worker, beside pg-boss and BullMQ",
    needs: [postgres, redis],
    isApplication: true,
    load: () => workloadsOf(import("./applications/idleTenants.ts"))
  },
  move: {
    title: "a move from a file to PostgreSQL beside 500 commits a second, against a backup and a restore",
    needs: [postgres],
    isApplication: true,
    load: () => workloadsOf(import("./applications/move.ts"))
  },
  load: {
    title: "`weft load` of a million rows, against setMany and beside COPY",
    needs: [postgres],
    isApplication: true,
    load: () => workloadsOf(import("./file/load.ts"))
  },
  "orders-simulated": {
    title: "orders in simulated time, with 1 to 16 processes",
    load: async () => (await import("./applications/simulated.ts")).orderWorkloads
  },
  "jobs-simulated": {
    title: "jobs in simulated time, with 1 to 16 workers",
    load: async () => (await import("./applications/simulated.ts")).jobWorkloads
  },
  embedded: {
    title: "memory beside Effect.tx, a file beside SQLite, and typed calls beside effect/rpc",
    needs: [compiler],
    isApplication: true,
    load: () => workloadsOf(import("./embedded/embedded.ts"))
  },
  transactions: {
    title: "transactions in memory, beside TxRef",
    load: () => workloadsOf(import("./memory/uncontended.ts"), import("./memory/contended.ts"))
  },
  "large-collections": {
    title: "collections in memory, large against small",
    load: () => workloadsOf(import("./memory/map.ts"), import("./memory/queue.ts"), import("./memory/collections.ts"))
  },
  "live-queries": {
    title: "a writer beside 1,000 live queries, against one alone",
    load: () => workloadsOf(import("./memory/liveQueries.ts"))
  },
  tuples: {
    title: "a tuple written and taken, beside Rinda",
    needs: [ruby],
    load: () => workloadsOf(import("./memory/tuples.ts"))
  },
  "file-processes": {
    title: "four processes on one cell of a file",
    load: () => workloadsOf(import("./file/contended.ts"))
  },
  "many-consumers": {
    title: "many fibers take from one queue, tuple space or semaphore",
    load: () => workloadsOf(import("./file/consumers.ts"))
  },
  redis: {
    title: "transactions on Redis, beside a loop by hand",
    needs: [redis],
    load: () => workloadsOf(import("./servers/redis.ts"))
  },
  postgres: {
    title: "transactions and jobs on PostgreSQL, beside SQL by hand, graphile-worker and pg-boss",
    needs: [postgres],
    isApplication: true,
    load: () => workloadsOf(import("./postgres/postgres.ts"))
  },
  "quiet-clients": {
    title: "many quiet clients on PostgreSQL with a sync of 5 ms, beside SQL by hand and pg-boss",
    needs: [postgres, compiler],
    isApplication: true,
    load: () => workloadsOf(import("./postgres/quietClients.ts"))
  },
  ceph: {
    title: "transactions on Ceph, beside guarded writes by hand",
    needs: [ceph],
    load: () => workloadsOf(import("./servers/ceph.ts"))
  },
  "remote-locks": {
    title: "a lock over typed RPC, beside the same on a RemoteStore",
    load: () => workloadsOf(import("./servers/remoteLocks.ts"))
  },
  "raft-throughput": {
    title: "commands of a replicated map in memory, beside PySyncObj",
    needs: [pySyncObj],
    load: async () => (await import("./raft/raft.ts")).throughput
  },
  "raft-durable": {
    title: "writes to three servers with their logs on the disk, beside etcd",
    needs: [etcd],
    load: async () => (await import("./raft/raft.ts")).onDisk
  },
  "raft-reads": {
    title: "linearizable reads over RPC, beside etcd",
    needs: [etcd],
    load: async () => (await import("./raft/raft.ts")).reads
  }
}
