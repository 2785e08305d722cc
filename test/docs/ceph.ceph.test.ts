/** Follows docs/operations/ceph.md, and checks what it says of capabilities, backups and revoked users. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Schedule } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import { Client, nextChange } from "../../packages/backends/test/redis/support.ts"
import { startCeph, withoutCeph } from "../../packages/backends/test/services/ceph.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { machine } from "../../packages/server/test/support/machine.ts"
import { followSteps, sectionOf } from "../../packages/server/test/support/runBook.ts"

/** For calls that must fail, which would otherwise wait long. */
const failFast = "responseTimeout=1s&retries=0"

const open = (url: string) =>
  Effect.map(Layer.build(Backends.layer(url)), (context) => new Client(Context.get(context, Backend)))

const withRetries = Effect.retry({ schedule: Schedule.spaced(100), times: 100 })

/** The administrator of a new cluster, who has created the pool and the user. */
const administrator = Effect.gen(function* () {
  const cluster = yield* Effect.acquireRelease(
    Effect.promise(() => startCeph({ osds: 3 })),
    (cluster) => Effect.promise(() => cluster.remove())
  )
  const admin = yield* machine("admin", ["env", `CEPH_CONF=${cluster.conf}`])
  const follow = (text: string) =>
    followSteps(text.replace("10.0.0.1,10.0.0.2,10.0.0.3", cluster.monitors), () => Effect.succeed(admin))
  yield* follow(section("Create the pool"))
  yield* follow(section("Create a user"))
  const url = (yield* admin.run("echo $WEFT_STORE")).output.trim()
  return { admin, cluster, follow, url }
})

const section = (heading: string) => sectionOf("ceph.md", heading)

type Administrator = Effect.Success<typeof administrator>

/**
 * Checks that the guide's capabilities allow all that a store does. Flushes and watches hide their errors, so this
 * checks their effects.
 */
const capabilitiesSuffice = Effect.fnUntraced(function* ({ admin, url }: Administrator) {
  const rados = "rados --pool shop --namespace weft/default"
  const shards = Effect.map(admin.run(`${rados} ls | grep -c cells-`), ({ output }) => Number(output))
  const client = yield* open(`${url}?flushRows=1&shardCells=4`)
  assert.strictEqual(client.store.capabilities.durability, "quorum")
  for (let i = 0; i < 20; i++) yield* client.set(`k${i}`, "1")
  const flushAndCount = Effect.andThen(client.set("z", "1"), shards)
  const split = yield* Effect.repeat(flushAndCount, { until: (count) => count > 4 })
  yield* client.commit({ _tag: "DeleteRange", start: "k", end: "l" })
  yield* Effect.repeat(flushAndCount, { until: (count) => count < split })
  yield* Effect.forkScoped(nextChange(client, yield* client.version))
  yield* admin.runUntil(`${rados} listwatchers news`, (output) => output.includes("watcher="))
}, Effect.scoped)

const capabilitiesAreMinimal = Effect.fnUntraced(function* ({ cluster, url }: Administrator) {
  const [, mon, osd] = /mon '(.+?)' osd '(.+?)'/.exec(section("Create a user"))!
  const write = (url: string) => Effect.scoped(Effect.flatMap(open(url), (client) => client.set("a", "1")))
  const writeWith = Effect.fnUntraced(function* (user: string, caps: ReadonlyArray<string>) {
    const command = { prefix: "auth get-or-create", entity: `client.${user}`, caps }
    const [{ key }] = JSON.parse(yield* Effect.promise(() => cluster.ask(command)))
    yield* write(`ceph://${user}:${key}@${cluster.monitors}/shop?${failFast}`)
  })
  yield* withRetries(writeWith("all", ["mon", mon!, "osd", osd!]))
  const [, permissions] = /allow (\w+)/.exec(osd!)!
  const fewer = [
    ...mon!.split(", ").map((grant, _, all) => ["mon", all.filter((other) => other !== grant).join(), "osd", osd!]),
    ...Array.from(permissions!, (one) => [
      "mon",
      mon!,
      "osd",
      osd!.replace(permissions!, permissions!.replace(one, ""))
    ])
  ]
  yield* Effect.forEach(fewer, (caps, i) => Effect.flip(writeWith(`fewer${i}`, caps)))
  for (const other of [`${url}?name=other`, url.replace(/shop$/, "weft")])
    assert.strictEqual((yield* Effect.flip(write(other))).reason._tag, "Denied")
})

const backupIsRestored = Effect.fnUntraced(function* ({ follow, url }: Administrator) {
  const [backUp, restore] = section("Back up and restore").split("A restore undoes")
  const client = yield* open(url)
  yield* client.set("a", "saved")
  yield* follow(backUp!)
  yield* client.set("a", "undone")
  yield* follow(restore!)
  assert.strictEqual(yield* client.get("a"), "saved")
}, Effect.scoped)

const poolIsCopied = Effect.fnUntraced(function* ({ follow, url }: Administrator) {
  const [copy, moveAside, restore] = section("Copy the pool").split(/^[12]\. /m)
  const set = (value: string) =>
    Effect.scoped(Effect.flatMap(open(url), (client) => Effect.andThen(client.set("a", value), client.version)))
  yield* set("copied")
  yield* follow(copy!)
  const undone = yield* set("undone")
  for (const text of [moveAside!, section("Create the pool"), restore!]) yield* follow(text)
  assert.include((yield* Effect.flip(open(url))).message, "Restart the process")
  // With another timeout, the store gets a new client of librados, as after a restart.
  const client = yield* open(`${url}?responseTimeout=4s`)
  assert.strictEqual(yield* client.get("a"), "copied")
  assert.isAbove(Version.epochOf(yield* client.version), Version.epochOf(undone))
}, Effect.scoped)

const accessIsRevoked = Effect.fnUntraced(function* ({ admin, cluster, follow, url }: Administrator) {
  const [deleteKey, blocklist] = section("Revoke access").split(/^2\. /m)
  const client = yield* withRetries(open(`${url}?${failFast}`))
  yield* follow(deleteKey!)
  yield* withRetries(client.set("a", "without a key"))
  const sessions: ReadonlyArray<{ entity_name: string; socket_addr: { nonce: number } }> = JSON.parse(
    (yield* admin.run("ceph tell mon.a sessions")).output
  )
  const { nonce } = sessions.find((session) => session.entity_name === "client.shop")!.socket_addr
  yield* follow(blocklist!.replaceAll("10.0.0.7", "127.0.0.1").replaceAll("2276130787", String(nonce)))
  // The OSDs learn of the blocklist entry a moment later.
  yield* Effect.flip(Effect.forever(client.set("a", "until then")))
  yield* Effect.flip(client.set("a", "revoked"))
  const other = yield* open(cluster.address.replace(/weft$/, "shop"))
  assert.notStrictEqual(yield* other.get("a"), "revoked")
}, Effect.scoped)

describeUnless(withoutCeph(), "the manual of Ceph", () => {
  it.live("the commands of ceph.md work in the order given", () =>
    Effect.gen(function* () {
      const site = yield* administrator
      yield* capabilitiesSuffice(site)
      yield* capabilitiesAreMinimal(site)
      yield* backupIsRestored(site)
      yield* poolIsCopied(site)
      yield* site.follow(section("Quotas don't limit a store"))
      yield* accessIsRevoked(site)
    }).pipe(Effect.scoped)
  )
})
