/**
 * Workers transfer money on a cluster of three monitors and three OSDs, while daemons and application processes are
 * killed or hang. Each acknowledged transfer must be applied exactly once.
 */
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import { HeadObject } from "../../src/internal/ceph/Head.ts"
import { underTrouble, type Workers } from "../redis/transfers.ts"
import type { CephCluster } from "../services/ceph.ts"
import { until } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"

const rounds = isFullScale ? 6 : 1

/** Waits until this many monitors have a quorum. Returns their names, with the leader first. */
const quorumOf = (cluster: CephCluster, size: number) =>
  until(`a quorum of ${size} monitors`, async () => {
    const status = JSON.parse(await cluster.ask({ prefix: "quorum_status" }))
    const leader: string = status.quorum_leader_name
    const others = (status.quorum_names as Array<string>).filter((id) => id !== leader)
    return others.length === size - 1 ? [leader, ...others].map((id) => `mon.${id}`) : undefined
  })

/** Each fault lasts until all workers have committed despite it. Each hits the OSD or the monitor that matters most. */
const injectFaults = async (
  cluster: CephCluster,
  name: string,
  { progress, replaceProcess }: Workers
): Promise<void> => {
  const { pool } = cluster.options(name)
  /** The OSD that takes the commits: the primary of the head object. */
  const primary = async () => {
    const map = await cluster.ask({ prefix: "osd map", pool, object: HeadObject.object, nspace: `weft/${name}` })
    return `osd.${JSON.parse(map).acting_primary}`
  }
  const step = async (what: string, ...actions: ReadonlyArray<() => unknown>) => {
    const start = performance.now()
    for (const action of actions) await action()
    await progress()
    console.log(`${what}: all workers have committed after ${Math.round(performance.now() - start)} ms`)
  }
  const restart = (...daemons: ReadonlyArray<string>) =>
    step(`${daemons.join(" and ")} started`, () => daemons.forEach((daemon) => cluster.start(daemon)), healed)
  const healed = () => Promise.all([cluster.up(3), quorumOf(cluster, 3)])

  await step("a process killed", replaceProcess)

  const killed = await primary()
  await step(`${killed} and a process killed`, () => cluster.stop(killed), replaceProcess)
  await restart(killed)

  const paused = await primary()
  await step(`${paused} paused`, () => cluster.pause(paused))
  await step(`${paused} resumed`, () => cluster.resume(paused), healed)

  const follower = (await quorumOf(cluster, 3))[1]!
  await step(
    `${follower} killed`,
    () => cluster.stop(follower),
    () => quorumOf(cluster, 2)
  )
  await restart(follower)

  // The monitors must elect a leader before they can replace the OSD, or let the new process in.
  const [leader, osd] = [(await quorumOf(cluster, 3))[0]!, await primary()]
  await step(
    `the leader ${leader}, ${osd} and a process killed`,
    () => cluster.stop(leader),
    () => cluster.stop(osd),
    replaceProcess
  )
  await restart(leader, osd)
}

onCeph(
  "a ledger on a replicated Ceph cluster",
  ({ cluster, fresh }) =>
    it.live(
      "keeps each acknowledged transfer once, and continues while an OSD or a monitor is down",
      () => {
        const ceph = fresh()
        return underTrouble({ ceph, workerCount: 4 }, (workers) =>
          Effect.promise(async () => {
            for (let i = 0; i < rounds; i++) await injectFaults(cluster(), ceph.name, workers)
          })
        )
      },
      1_800_000
    ),
  { store: "bluestore", monitors: 3, osds: 3 }
)
