/** `weft chaos`: starts servers and clients on this machine, lets them fail, and checks what the clients get. */
import * as Console from "effect/Console"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type { Stalls } from "../../chaos/stackChaos.ts"
import { refuse } from "../common.ts"
import { duration, json, optional, toggle, whole } from "../flags.ts"
import { table } from "../output.ts"
import { progress } from "../progress.ts"
import { type Findings, reportPage } from "./chaosReport.ts"

interface Run {
  readonly seed: number
  readonly nodes: number
  readonly directory: string
  readonly millis: number
  readonly faultsPerKind: number
}

const widthOfBar = 30

const withBars = (stalls: ReadonlyArray<Stalls>) => {
  const most = Math.max(1, ...stalls.map(({ longestMillis }) => longestMillis))
  return stalls.map((each) => ({
    fault: each.fault,
    client: each.client,
    times: each.times,
    "at the leader": each.ofLeader,
    "median stall": `${each.medianMillis} ms`,
    "longest of a new client": `${each.longestNewMillis} ms`,
    "longest stall": `${"█".repeat(Math.ceil((each.longestMillis / most) * widthOfBar))} ${each.longestMillis} ms`
  }))
}

/**
 * The default run: servers on a Raft cluster and their clients, under faults. A *stall* is the longest time that an
 * order of a client took during one fault.
 */
const runStack = Effect.fnUntraced(function* (run: Run, maxStallMillis: number, leaseMillis: number | undefined) {
  const { faults } = yield* Effect.promise(() => import("../../chaos/faults.ts"))
  const { stackChaos } = yield* Effect.promise(() => import("../../chaos/stackChaos.ts"))
  const total = run.faultsPerKind * Object.keys(faults).length
  const count = yield* progress("faults", Number.isFinite(total) ? total : undefined)
  const runFork = Effect.runForkWith(yield* Effect.context<never>())
  const found = yield* Effect.promise((signal) =>
    stackChaos({ ...run, leaseMillis, signal, afterFault: () => runFork(count(1)) })
  )
  const slow = found.stalls
    .filter(({ longestMillis }) => longestMillis > maxStallMillis)
    .map(
      ({ client, fault, longestMillis }) => `a ${fault} stalled ${client} clients for ${longestMillis} ms (--max-stall)`
    )
  return {
    report: { ...found, wrong: [...found.wrong, ...slow] },
    rows: withBars(found.stalls),
    totals: `Orders: ${found.operations}, each with a transfer, a job, a message, a tuple and a lock.`,
    verdict: "Nothing is lost, doubled or out of order, no call has failed, and all clients have kept their locks."
  } satisfies Findings
})

/** The run of `--disks`: Raft nodes alone, with several faults at once and failing disks. */
const runDisks = Effect.fnUntraced(function* ({ faultsPerKind, ...run }: Run) {
  const RaftChaos = yield* Effect.promise(() => import("@weft/backends/testing/RaftChaos"))
  const count = yield* progress("seconds", Number.isFinite(run.millis) ? Math.round(run.millis / 1000) : undefined)
  yield* Effect.forkScoped(Effect.repeat(count(1), Schedule.spaced("1 second")))
  const rounds = faultsPerKind * Object.keys(RaftChaos.nodeFaults).length
  const report = yield* Effect.promise((signal) =>
    RaftChaos.chaos({ ...run, rounds, consistency: "linearizable", signal })
  )
  const { counts, newLeaderMillis, operations } = report
  const newLeader = ` New leader after a kill: median ${newLeaderMillis.median} ms, at most ${newLeaderMillis.longest} ms.`
  return {
    report,
    rows: Object.entries(report.faults).map(([fault, times]) => ({ fault, times })),
    totals: `Operations: ${operations} acknowledged, ${counts.refused} refused, ${counts.unknown} without a response.${newLeaderMillis.kills === 0 ? "" : newLeader}`,
    verdict: "Nothing that was acknowledged is lost, nothing counts twice, and no read was stale."
  } satisfies Findings
})

const options = {
  time: duration("time", "How long faults happen. The last may take a minute longer. Default: 10 minutes, or --faults"),
  faults: Flag.Int("faults").pipe(
    Flag.withSchema(Schema.Int.check(Schema.isGreaterThan(0))),
    Flag.withDescription("Ends after so many faults of each kind"),
    Flag.optional
  ),
  maxStall: duration(
    "max-stall",
    "Fails if a fault stalls clients for longer. Default: only if they stop for a minute"
  ),
  lease: duration(
    "lease",
    "The lease of the clients' sessions. A longer stall costs them their locks. Default: 10 seconds"
  ),
  disks: toggle("disks", "Tests nodes without servers and clients, with several faults at once and failing disks"),
  nodes: whole("nodes", "Nodes of the cluster", 3, 9),
  seed: optional(Flag.Int("seed"), "Chooses the faults and operations. Default: a random one"),
  dir: optional(
    Flag.Directory("dir"),
    "Where the nodes write, to test another disk. Default: the folder for temporary files"
  ),
  report: optional(Flag.String("report"), "Also writes a web page with plots to this file"),
  json
}

export const chaos = Command.make(
  "chaos",
  options,
  Effect.fnUntraced(function* ({ dir, disks, json, lease, maxStall, nodes, report, time, ...given }) {
    if (!disks && nodes < 3) return yield* refuse("Fewer than 3 nodes can't go on after one has failed. Raise --nodes.")
    if (disks && Option.isSome(maxStall)) return yield* refuse("--disks measures no stalls. Leave out --max-stall.")
    if (disks && Option.isSome(lease)) return yield* refuse("--disks has no sessions. Leave out --lease.")
    const seed = Option.isSome(given.seed) ? given.seed.value : yield* Random.nextIntBetween(1, 1_000_000)
    if (!json) yield* Console.error(`Seed ${seed}`)
    const fs = yield* FileSystem.FileSystem
    const { report: found, ...findings } = yield* Effect.scoped(
      Effect.gen(function* () {
        const run = {
          seed,
          nodes,
          directory: yield* fs.makeTempDirectoryScoped({
            prefix: "weft-chaos-",
            directory: Option.getOrUndefined(dir)
          }),
          millis: Duration.toMillis(Option.getOrElse(time, () => (Option.isSome(given.faults) ? Infinity : 600_000))),
          faultsPerKind: Option.getOrElse(given.faults, () => Infinity)
        }
        const maxStallMillis = Duration.toMillis(Option.getOrElse(maxStall, () => Infinity))
        const leaseMillis = Option.getOrUndefined(Option.map(lease, Duration.toMillis))
        const findings: Findings = disks ? yield* runDisks(run) : yield* runStack(run, maxStallMillis, leaseMillis)
        return findings
      })
    )
    if (Option.isSome(report))
      yield* fs.writeFileString(
        report.value,
        reportPage({ ...findings, report: found }, `${nodes} nodes, seed ${seed}`)
      )
    const { timeline: _, ...rest } = found
    yield* Console.log(json ? JSON.stringify({ seed, ...rest }) : `${table(findings.rows)}\n\n${findings.totals}`)
    if (found.wrong.length > 0) return yield* refuse(`The run has failed: ${found.wrong.join("; ")}`)
    if (!json) yield* Console.log(findings.verdict)
  })
).pipe(
  Command.withDescription(
    "Tests new servers and clients on this machine with faults, and checks their data. Touches no other store"
  )
)
