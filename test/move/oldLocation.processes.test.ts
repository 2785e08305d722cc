/** What CLI commands do when they get the old address of a store that has moved. */
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { expect } from "vitest"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { serveStoreHere } from "../../packages/server/test/support/serveHere.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import { move } from "./bank.ts"

const weft = (store: string, line: string, environment = {}) =>
  Effect.promise(() => runWeft(environment)(...line.split(" "), "--store", store))

const refusal = (text: string) => ({ exitCode: 1, errors: expect.stringContaining(text) })

it.live("destructive commands fail at a moved store's old address, directly or through a server", () =>
  Effect.gen(function* () {
    const here = yield* directory
    const [old, live] = [`file:${here}/old`, `file:${here}/live`]
    const environment = { WEFT_STORE: live }
    for (const line of ["set orders a kettle --create", `backup ${here}/backup`, `export --output ${here}/export`])
      yield* weft(old, line)
    const { url } = yield* serveStoreHere(old, environment)
    yield* move(old, live)
    const lines = [
      "reset --yes",
      "drop orders --yes",
      "clear-reports --yes",
      `restore ${here}/backup --replace`,
      `import ${here}/export --replace`,
      "delete orders a",
      "indexes orders --drop 1",
      "job remove mails a",
      "job cancel mails a",
      "job remove-all mails --state dead",
      "job cancel-all mails --state waiting",
      "inbox remove mails --all",
      "workflow interrupt order a",
      "workflow release order a --gone b",
      "lock free /a --yes",
      "member raise-epoch"
    ]
    for (const store of [old, url]) {
      for (const line of lines)
        expect(yield* weft(store, line, environment), line).toMatchObject(refusal(`from this URL to "${live}"`))
      expect((yield* weft(store, "get orders a", environment)).printed).toContain("kettle")
    }
    expect(yield* weft(url, `backup ${here}/forced --force`)).toMatchObject(refusal("restart the server"))
    expect(yield* weft(live, "reset --yes")).toMatchObject({ exitCode: 0 })
  })
)

it.live.each(["a file", "Raft"])("a forced backup saves the data of %s after the new location is lost", (kind) =>
  Effect.gen(function* () {
    const here = yield* directory
    const openOld =
      kind === "Raft"
        ? Effect.map(serveStoreHere(`raft:?id=a&path=${here}/old`, {}), ({ url }) => url)
        : Effect.succeed(`file:${here}/old`)
    yield* Effect.gen(function* () {
      const old = yield* openOld
      yield* weft(old, "set orders a kettle --create")
      yield* move(old, `file:${yield* directory}/lost`, "--force")
    }).pipe(Effect.scoped)

    const [old, next] = [yield* openOld, `file:${here}/next`]
    expect(yield* weft(old, `backup ${here}/backup --force`)).toMatchObject({ exitCode: 0 })
    yield* weft(next, `restore ${here}/backup`)
    expect((yield* weft(next, "get orders a")).printed).toBe("kettle")
    // A client would wait for its server to follow.
    if (kind === "a file") expect(yield* weft(old, `backup ${here}/plain`)).toMatchObject(refusal("add --force"))
  })
)
