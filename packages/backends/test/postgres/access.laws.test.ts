/** A server with a certificate and a user with a password, and what is refused. */
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Backends from "../../src/Backends.ts"
import { certificate, withoutOpenssl } from "../services/certificate.ts"
import { describeUnless } from "../services/describeUnless.ts"
import { handOver, startPostgres, withoutPostgres } from "../services/postgres.ts"

const open = (address: string) =>
  Effect.match(Effect.scoped(Layer.build(Backends.layer(address))), {
    onSuccess: () => "opened",
    onFailure: ({ reason }) => `${reason._tag}: ${reason.message}`
  })

describeUnless(withoutPostgres() ?? withoutOpenssl(), "PostgreSQL with TLS and passwords", () => {
  it.live("the server's certificate and the user's password are checked, and no message shows the password", () =>
    Effect.gen(function* () {
      const server = yield* Effect.acquireRelease(
        Effect.promise(() => startPostgres()),
        (started) => Effect.promise(() => started.remove())
      )
      const write = (name: string, text: string): void => {
        fs.writeFileSync(path.join(server.data, name), text, { mode: 0o600 })
        handOver(path.join(server.data, name))
      }
      const { cert, certFile, key } = yield* certificate
      const url = server.url.replace("//weft@", "//weft:s3c/ret#@")
      const trusting = `sslmode=verify-full&sslrootcert=${certFile}`
      assert.match(yield* open(`${url}?${trusting}`), /^Denied.*(SSL|TLS)/)

      yield* Effect.promise(() => server.ask("alter role weft password 's3c/ret#'"))
      yield* Effect.promise(() => server.stop())
      write("server.crt", cert)
      write("server.key", key)
      write("pg_hba.conf", "host all postgres all trust\nhostssl all weft all scram-sha-256\n")
      yield* Effect.promise(() => server.start({ ssl: "on" }))
      assert.strictEqual(yield* open(`${url}?${trusting}`), "opened")
      for (const [address, expected] of [
        [url, /no encryption/],
        [`${url}?sslmode=require`, /certificate/],
        [`${url.replace("s3c", "s3cc")}?${trusting}`, /password authentication failed/],
        [`${url}s?${trusting}`, /wefts/]
      ] as const) {
        const message = yield* open(address)
        assert.match(message, /^Denied/)
        assert.match(message, expected)
        assert.notInclude(message, "s3c")
      }
    })
  )
})
