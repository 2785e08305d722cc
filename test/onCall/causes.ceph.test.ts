/** Each error of the Ceph store names its cause, in the message that the application sees and logs. */
import { it } from "@effect/vitest"
import { Effect, Fiber, Layer, Logger, Schema } from "effect"
import { expect } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { DCounter, DMap, DQueue, Store, type StoreError } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { watcherOf } from "../../packages/backends/test/ceph/objects.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"

const visits = DCounter.make("visits")
const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.String })

const open = (url: string) =>
  Effect.map(
    Layer.build(Store.layer(Backends.layer(url), { reportInterval: 0, commitGracePeriod: 0 })),
    (context) =>
      <A, E>(self: Effect.Effect<A, E, Store>) =>
        Effect.provideContext(self, context)
  )

const eventually = { pause: Effect.sleep(100) }

onCeph("the errors of Ceph", ({ address, cluster }) => {
  const ask = (command: Record<string, unknown>) => Effect.promise(() => cluster().ask(command))
  const createPool = (pool: string) => ask({ prefix: "osd pool create", pool, pg_num: 1 })
  const inPool = (pool: string) => address().replace("/weft?", `/${pool}?`)
  const as = (credentials: string) => address().replace(`admin:${cluster().key}`, credentials)
  const addUser = (name: string, ...caps: Array<string>) =>
    Effect.map(ask({ prefix: "auth get-or-create-key", entity: `client.${name}`, caps }), (text) =>
      as(`${name}:${JSON.parse(text).key}`)
    )

  /** Expects an error that has this reason and cause, speaks of no timeout, and shows no key. */
  const expectError = <A, R>(self: Effect.Effect<A, StoreError, R>, reason: object, cause: RegExp) =>
    Effect.map(Effect.flip(self), (error) => {
      expect(error).toMatchObject({ reason, message: expect.stringMatching(cause) })
      expect(error.message).not.toMatch(/in time|did not respond|timed out|AQ[\w+/]{12}/)
      return error
    })

  it.live("the error says if the key is malformed, misplaced or missing", () =>
    Effect.gen(function* () {
      const { key } = cluster()
      for (const bad of [key.slice(0, 20), key.slice(0, -2), `${key.slice(0, 20)}!${key.slice(20)}`])
        yield* expectError(open(as(`admin:${bad}`)), { _tag: "InvalidInput" }, /key.* is malformed/)
      for (const url of [as(key), `ceph://admin:${key}/weft`])
        yield* expectError(open(url), { _tag: "InvalidInput" }, /key .* is in the place of/)
      yield* expectError(open(`${as("nobody")}&responseTimeout=1s`), { _tag: "Unavailable" }, /keyring/)
    })
  )

  it.live("a URL with a percent-encoded key, or a monitor address in Ceph's notation, causes no error", () =>
    Effect.gen(function* () {
      const { key, monitors } = cluster()
      const url = address()
      const forms = [
        url.replace(key, encodeURIComponent(key)),
        url.replace(monitors, `[v2:${monitors}/0]`),
        url.replace(monitors, `v2:${monitors}/0`)
      ]
      for (const form of forms) yield* (yield* open(form))(visits.add(1))
      expect(yield* (yield* open(url))(visits.get)).toBe(forms.length)
    })
  )

  it.live("the error names a monitor's unknown host", () =>
    expectError(
      open(address().replace(cluster().monitors, "nowhere.invalid")),
      { _tag: "Unavailable" },
      /"nowhere.invalid" have an unknown host/
    )
  )

  it.live("the error names a missing capability, and the store opens once it is granted", () =>
    Effect.gen(function* () {
      const denied = { _tag: "Denied" }
      // The monitors ignore such a user.
      const blind = `${yield* addUser("blind", "osd", "allow rwx")}&responseTimeout=1s`
      yield* expectError(open(blind), {}, /capability mon "allow r"/)
      const mapless = `${yield* addUser("mapless", "mon", "allow service mon r", "osd", "allow rwx")}&responseTimeout=1s`
      yield* expectError(open(mapless), denied, /capability mon "allow r"/)
      const caps = (osd: string) => ["mon", "allow r", "osd", osd]
      const url = yield* addUser("narrow", ...caps("allow rwx namespace=weft/first, allow r"))
      const named = (name: string) => url.replace(/name=.*/, `name=${name}`)
      // This store keeps the connection open.
      yield* open(named("first"))
      yield* expectError(open(named("second")), denied, /lacks a capability.*osd "allow rw"/)
      yield* open(`${cluster().address}?name=second`)
      yield* expectError((yield* open(named("second")))(visits.add(1)), denied, /lacks a capability/)
      yield* ask({ prefix: "auth caps", entity: "client.narrow", caps: caps("allow rw") })
      yield* (yield* open(named("third")))(visits.add(1))
    })
  )

  it.live("a read-only user's write fails with Denied, and succeeds after a grant and a reopen", () =>
    Effect.gen(function* () {
      const caps = (osd: string) => ["mon", "allow r", "osd", osd]
      const url = yield* addUser("reader", ...caps("allow r"))
      yield* open(`${cluster().address}?${url.split("?")[1]}`)
      // This store stays open, and so does its connection.
      yield* expectError((yield* open(url))(visits.add(1)), { _tag: "Denied" }, /open the store again/)
      yield* ask({ prefix: "auth caps", entity: "client.reader", caps: caps("allow rw") })
      yield* (yield* open(url))(visits.add(1))
    })
  )

  for (const hasReconnected of [false, true])
    it.live(
      `calls to a deleted and recreated pool fail with OtherStore${hasReconnected ? ", after a reconnection" : ""}`,
      () =>
        Effect.gen(function* () {
          const pool = `again-${hasReconnected}`
          yield* createPool(pool)
          const url = inPool(pool)
          const [run, inOtherPool] = [yield* open(url), yield* open(`${cluster().address}?name=beside`)]
          yield* run(visits.add(1))
          const waiting = yield* Effect.forkChild((yield* open(url))(inbox.take))
          const addr = yield* watcherOf(cluster(), pool, url.split("name=")[1]!)
          yield* ask({ prefix: "osd pool delete", pool, pool2: pool, yes_i_really_really_mean_it: true })
          yield* createPool(pool)
          if (hasReconnected) {
            yield* Effect.forkChild(inOtherPool(inbox.take))
            yield* ask({ prefix: "osd blocklist", blocklistop: "add", addr })
            yield* watcherOf(cluster(), "weft", "beside", addr)
          }
          const otherStore = { _tag: "Denied", code: "OtherStore" }
          for (const call of [Fiber.join(waiting), run(visits.get), run(visits.add(1)), open(url), open(inPool(pool))])
            yield* expectError<unknown, any>(call, otherStore, /Restart the process/)
          const refused = yield* Effect.promise(() => runWeft({})("list", "--store", url))
          expect(refused.errors).toMatch(/Restart the process/)
          yield* inOtherPool(visits.add(1))
          // Another client is like another process, and finds that nothing was written to the new pool.
          const listed = yield* Effect.promise(() => runWeft({})("list", "--store", `${url}&responseTimeout=60s`))
          expect(listed).toMatchObject({ exitCode: 1, errors: expect.stringMatching(/does not exist/) })
        })
    )

  it.live("reopening a recreated pool fails with OtherStore, even after all stores were closed", () =>
    Effect.gen(function* () {
      const pool = "idle"
      yield* createPool(pool)
      const url = inPool(pool)
      yield* Effect.scoped(open(url))
      yield* ask({ prefix: "osd pool delete", pool, pool2: pool, yes_i_really_really_mean_it: true })
      yield* createPool(pool)
      yield* expectError(open(url), { _tag: "Denied", code: "OtherStore" }, /Restart the process/)
    })
  )

  it.live("the first open of a deleted pool fails with Unavailable, until the pool is created", () =>
    Effect.gen(function* () {
      const pool = "missing"
      yield* createPool(pool)
      yield* open(address())
      yield* ask({ prefix: "osd pool delete", pool, pool2: pool, yes_i_really_really_mean_it: true })
      yield* expectError(open(inPool(pool)), { _tag: "Unavailable" }, /does not exist. Create it/)
      yield* createPool(pool)
      yield* (yield* open(inPool(pool)))(visits.add(1))
    })
  )

  it.live("the first open of a deleted and recreated pool succeeds", () =>
    Effect.gen(function* () {
      const pool = "earlier"
      yield* createPool(pool)
      yield* open(address())
      yield* ask({ prefix: "osd pool delete", pool, pool2: pool, yes_i_really_really_mean_it: true })
      yield* createPool(pool)
      yield* (yield* open(inPool(pool)))(visits.add(1))
    })
  )

  it.live("`weft problems` reports a pool with only one replica", () =>
    Effect.gen(function* () {
      yield* createPool("copies")
      const url = inPool("copies")
      yield* open(url)
      const problems = Effect.promise(() => runWeft({})("problems", "--store", url))
      expect(yield* problems).toMatchObject({ exitCode: 0, printed: expect.stringContaining("only one copy") })
      yield* ask({ prefix: "osd pool set", pool: "copies", var: "size", val: "2" })
      expect(yield* problems).toMatchObject({ exitCode: 0, printed: expect.not.stringContaining("only one copy") })
    })
  )

  it.live("an unresponsive cluster is reported as a timeout", () =>
    Effect.gen(function* () {
      const run = yield* Effect.retry(open(`${address()}&responseTimeout=1s&retries=0`), { times: 30 })
      yield* Effect.acquireRelease(
        Effect.promise(() => cluster().pause("osd.0")),
        () => Effect.sync(() => cluster().resume("osd.0"))
      )
      expect((yield* Effect.flip(run(visits.get))).message).toMatch(/did not respond .* in time/)
    })
  )

  it.live("commits, opens and the log report a full pool, and successful reads don't end the logged outage", () => {
    const logs: Array<string> = []
    const setFull = Effect.fnUntraced(function* (isFull: boolean) {
      for (const name of ["nearfull", "backfillfull", "full"])
        yield* ask({ prefix: `osd set-${name}-ratio`, ratio: isFull ? 1e-6 : 0.95 })
      const pools = ask({ prefix: "osd pool ls", detail: "detail" })
      yield* until(pools, (text) => /"flags_names":"[^"]*\bfull\b/.test(text) === isFull, eventually)
    })
    const outageLog = () => logs.filter((line) => line.startsWith("Calls to the store"))
    return Effect.gen(function* () {
      const failFastAddress = () => `${address()}&responseTimeout=1s`
      const run = yield* open(failFastAddress())
      yield* run(Effect.all([notes.set("a", "x".repeat(1_000_000)), notes.set("kept", "1"), inbox.offer("item")]))
      yield* setFull(true)
      const full = /pool .* is full or at its quota/
      const { message } = yield* expectError(run(notes.set("b", "1")), { _tag: "CommitUnknown" }, full)
      expect(message).not.toContain("Nothing was written")
      yield* expectError(run(notes.remove("kept")), { _tag: "CommitUnknown" }, full)
      const take = yield* Effect.forkChild(run(inbox.take))
      yield* until(() => outageLog().length > 0, eventually)
      for (let i = 0; i < 3; i++) {
        yield* expectError(open(failFastAddress()), { _tag: "Unavailable" }, full)
        expect(yield* run(notes.has("a"))).toBe(true)
      }
      expect(yield* run(notes.has("kept"))).toBe(true)
      expect(outageLog()).toEqual([expect.stringMatching(full)])
      yield* setFull(false)
      expect(yield* Fiber.join(take)).toBe("item")
      yield* until(() => outageLog().at(-1)!.includes("succeed again"), eventually)
    }).pipe(Effect.provide(Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])))
  })
})
