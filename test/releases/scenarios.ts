/** What the releases must do together, on any store. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it, type TestContext } from "vitest"
import type { Access } from "./app/access.ts"
import type { Selection } from "./app/features.ts"
import { type AppProcess, processesUntil, type Start, weft } from "./AppProcess.ts"
import { current, latest, type Release, releases } from "./Release.ts"

export interface Site {
  readonly start: Start
  /** A temporary folder. */
  readonly folder: string
  /** With a name appended, this is the URL of an empty store. */
  readonly prefix: string
}

/** Prepares a test. Its stores are files, unless there is a `prefix`. */
export const siteOf = ({ onTestFinished }: TestContext, prefix?: string): Site => {
  const folder = mkdtempSync(join(tmpdir(), "weft-releases-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  return { start: processesUntil(onTestFinished), folder, prefix: prefix ?? `file:${folder}/` }
}

export const direct = (url: string): Access => ({ by: "direct", url })

/** How a release refuses a store, an export or a backup whose format has a higher number than it knows. */
const newerFormat = /has (the )?format \d+, (and|but) this (version of )?Weft/

/** Runs a step of an older release. If a format's number has risen, a clear refusal is as good as success. */
const unlessNewerFormat = (step: Promise<unknown>): Promise<unknown> =>
  step.catch((error: Error) => {
    if (!newerFormat.test(error.message)) throw error
  })

const backupModule = join(import.meta.dirname, "app/backupModule.ts")

/**
 * One release writes, exports, backs up, and is killed in the middle of its work. The other reads the store and each
 * copy, and finishes the work in all of them.
 */
export const handOver = async ({ folder, prefix, start }: Site, from: Release, to: Release): Promise<void> => {
  const [writer, reader] = [start(from), start(to)]
  const [main, exported, backup] = [direct(`${prefix}main`), join(folder, "export"), join(folder, "backup")]
  const copyMany = async (release: Release, command: string, stores: string) => {
    for (const kind of ["tenants", "partitions"]) {
      const variables = { STORES_KIND: kind, STORES_PREFIX: stores }
      await weft(release, [command, join(folder, kind), "--module", backupModule], variables)
    }
  }
  await writer.call("grant", main)
  await writer.call("write", main, "all", "first")
  await writer.call("export", main, exported)
  await writer.call("backUp", main, backup)
  await writer.call("writeManyStores", prefix)
  await copyMany(from, "backup", prefix)
  await writer.call("takeAndHang", main)
  await writer.kill()

  const finishCopy = async (command: "import" | "restore", path: string, selection: Selection) => {
    const copy = direct(prefix + command)
    await reader.call(command, copy, path)
    await reader.call("inspect", copy, selection, "first")
    await reader.call("finish", copy, selection, ["first"])
  }
  const steps = [
    () => finishCopy("import", exported, "of an export"),
    () => finishCopy("restore", backup, "all"),
    () => reader.call("checkManyStores", prefix),
    async () => {
      await copyMany(to, "restore", `${prefix}restored`)
      await reader.call("checkManyStores", `${prefix}restored`)
    },
    async () => {
      await reader.call("watchForTheDead", main)
      await reader.call("finish", main, "all", ["first"])
      // The user's permissions are the writer's too, and the store takes new data.
      const user: Access = { by: "RemoteStore", url: await reader.call("serve", main) }
      await reader.call("write", user, "of a user", "second")
      await reader.call("finish", user, "of a user", ["first", "second"])
    }
  ]
  for (const step of steps) await (to === current ? step() : unlessNewerFormat(step()))
}

interface Party {
  readonly process: AppProcess
  readonly access: Access
}

const selectionOf = (parties: ReadonlyArray<Party>): Selection =>
  parties.some(({ access }) => access.by === "typed client") ? "of a typed client" : "all"

/** Returns a function by which one party writes a batch, and the others finish it at once, and read all batches. */
const relay = () => {
  const batches: Array<string> = []
  return async (writer: Party, ...finishers: ReadonlyArray<Party>): Promise<void> => {
    const [batch, selection] = [`batch${batches.length}`, selectionOf([writer, ...finishers])]
    batches.push(batch)
    await writer.process.call("write", writer.access, selection, batch)
    await finishers[0]!.process.call("inspect", finishers[0]!.access, selection, batch)
    await Promise.all(finishers.map(({ access, process }) => process.call("finish", access, selection, batches)))
  }
}

const excludes = async (holder: Party, other: Party) => {
  await holder.process.call("holdLocks", holder.access)
  expect(await other.process.call("freeLocks", other.access)).toEqual([false, false, false])
  await holder.process.call("close")
}

/** The latest release and the new code use one store at once: directly, and through a new server. */
export const sideBySide = async ({ prefix, start }: Site): Promise<void> => {
  const [old, fresh, server] = [start(latest), start(current), start(current)]
  const main = direct(`${prefix}main`)
  const url = await server.call("grantAndServe", main)
  const waysOf = (process: AppProcess) => ({
    direct: { process, access: main },
    user: { process, access: { by: "RemoteStore", url } as const },
    typed: { process, access: { by: "typed client", url } as const }
  })
  const [before, after] = [waysOf(old), waysOf(fresh)]
  const pass = relay()

  // Typed clients run no workflows, so the batches with workflows come first.
  if (!newerFormat.test((await old.call("connect", main)) ?? "")) {
    await pass(after.direct, before.direct)
    await pass(before.direct, before.direct, after.direct)
    await excludes(before.direct, after.direct)
    await excludes(after.direct, before.direct)
  }
  await pass(after.direct, before.user)
  await pass(before.user, before.user, after.user, after.direct)
  await pass(before.typed, after.typed)
  await pass(after.direct, before.typed)
  await pass(after.typed, before.typed, before.user, after.typed, after.direct)
  for (const client of [before.typed, before.user]) {
    await excludes(client, after.direct)
    await excludes(after.direct, client)
  }
}

/** Registers the tests of one store with the latest release. */
export const storeTests = (prefix?: () => string): void => {
  it("the new code takes over from the latest release", (test) => handOver(siteOf(test, prefix?.()), latest, current))
  it("the latest release takes over from the new code", (test) => handOver(siteOf(test, prefix?.()), current, latest))
  it("the latest release works beside the new code", (test) => sideBySide(siteOf(test, prefix?.())))
}

/** Registers the upgrade of one store from each release before the latest. */
export const earlierReleaseTests = (prefix?: () => string): void => {
  for (const from of releases.slice(0, -1))
    it(`the new code takes over from ${from.name}`, (test) => handOver(siteOf(test, prefix?.()), from, current))
}
