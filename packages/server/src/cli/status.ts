/** The command `weft status`. It asks a server what it serves, and measures how fast it answers. */
import * as Clock from "effect/Clock"
import * as Config from "effect/Config"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import * as Members from "../Members.ts"
import * as RemoteStore from "../RemoteStore.ts"
import { connectionTo, credentials, inEnvironment, json, ownServer, showStoreError } from "./common.ts"

/** On the machine of a server, this may name the store that it serves. */
const serverInEnvironment = Config.map(Config.String("WEFT_STORE"), (store) =>
  /^wefts?:/i.test(inEnvironment(store)) ? inEnvironment(store) : ownServer
)

const options = {
  url: Argument.String("url").pipe(
    Argument.withDescription(
      "weft://HOST:PORT, or wefts:// for TLS. Default: the server in WEFT_STORE, or that of this machine"
    ),
    Argument.withFallbackConfig(serverInEnvironment),
    Argument.withDefault(ownServer)
  ),
  ...credentials,
  json
}

/** What a Raft node tells administrators. Other stores and other users get nothing. */
const clusterAt = (connection: ReturnType<typeof connectionTo>) =>
  Effect.flatMap(Members.make, ({ list }) => list).pipe(
    Effect.scoped,
    Effect.provide(RemoteStore.layerConnection(connection)),
    Effect.timeout("5 seconds"),
    Effect.map(({ identity, problems = [] }) => ({ ...(identity !== undefined && { cluster: identity }), problems })),
    Effect.orElseSucceed(() => undefined)
  )

export const status = Command.make(
  "status",
  options,
  Effect.fnUntraced(function* ({ json, url, ...credentials }) {
    const query = Effect.gen(function* () {
      const { capabilities, read } = yield* Backend
      const before = yield* Clock.currentTimeMillis
      const { version } = yield* read({ keys: [], ranges: [] })
      const answerMillis = (yield* Clock.currentTimeMillis) - before
      const { durability, name } = capabilities
      return {
        store: name,
        durability,
        epoch: Version.epochOf(version),
        version,
        answerMillis
      }
    })
    // Servers that do not run are reported at once. A slow one has some time, and then the next one is asked.
    const servers = url.split(",").length
    const retry = Schedule.spaced("100 millis").pipe(Schedule.upTo({ times: servers - 1 }))
    const connection = connectionTo(url, credentials)
    const store = yield* Effect.provide(
      query,
      RemoteStore.layer({ ...connection, retry, timeout: `${5 * servers} seconds` })
    )
    const result = { ...store, ...(store.store.startsWith("raft") ? yield* clusterAt(connection) : undefined) }
    if (json) return yield* Console.log(JSON.stringify(result))
    const { problems = [], ...facts } = result
    for (const [name, value] of [...Object.entries(facts), ...problems.map((text) => ["problem", text] as const)])
      yield* Console.log(`${name.padEnd(13)}${value}`)
  }, showStoreError)
).pipe(Command.withDescription("Shows what a server serves, how fast it answers, and what is wrong"))
