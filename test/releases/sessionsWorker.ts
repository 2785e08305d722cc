/** Logs users in, or ends their sessions, with the release that it runs under. Prints the result as JSON. */
import { Effect } from "effect"
import { HttpServerRequest } from "effect/http"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import { Login } from "@weft/server"

const [command, url, ...args] = process.argv.slice(2)
const login = Login.withSessions({ name: "shop", identify: () => Effect.succeed({}), permissions: {} })
const request = HttpServerRequest.fromWeb(new Request("http://localhost/", { method: "POST" }))

const commands: Record<string, (arg: string) => Effect.Effect<unknown, unknown, Store>> = {
  logIn: (user) =>
    login.logIn(user).pipe(
      Effect.provideService(HttpServerRequest.HttpServerRequest, request),
      Effect.map(({ cookies }) => Object.values(cookies.cookies).map(({ name, value }) => `${name}=${value}`)[0])
    ),
  userOf: (cookie) =>
    Effect.map(
      login["~login"].authenticate({
        cookies: Object.fromEntries([cookie.split("=")]),
        headers: {},
        token: undefined,
        url: "/"
      }),
      (identity) => identity?.user
    ),
  end: (user) => login.endSessions(user)
}

const results = Effect.provide(Effect.forEach(args, commands[command!]!), Store.layer(Backends.layer(url!)))
console.log(JSON.stringify(await Effect.runPromise(results)))
