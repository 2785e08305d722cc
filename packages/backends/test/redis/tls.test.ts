/** `rediss://`: a server with a certificate, a user with a password, and what is refused. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import { builtIn } from "../../src/BackendRegistry.ts"
import type * as RedisBackend from "../../src/RedisBackend.ts"
import { freePort, missing, temporaryDirectory } from "../services/kit.ts"
import { withoutRedis } from "../services/redis.ts"
import { Client, open, serverOf } from "./support.ts"
import { describeUnless } from "../services/describeUnless.ts"

const without = withoutRedis() ?? missing({ program: "openssl", packages: ["openssl"] })

/** A certificate that signs itself, for 127.0.0.1, and its key. */
const certificate = Effect.map(
  Effect.acquireRelease(
    Effect.sync(() => temporaryDirectory("tls")),
    (directory) => Effect.sync(() => fs.rmSync(directory, { recursive: true }))
  ),
  (directory) => {
    const [keyFile, certFile] = [path.join(directory, "key.pem"), path.join(directory, "cert.pem")]
    const kind = ["-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"]
    const name = ["-subj", "/CN=weft", "-addext", "subjectAltName=IP:127.0.0.1"]
    execFileSync("openssl", ["req", ...kind, ...name, "-keyout", keyFile, "-out", certFile], { stdio: "ignore" })
    return { keyFile, certFile, key: fs.readFileSync(keyFile, "utf8"), cert: fs.readFileSync(certFile, "utf8") }
  }
)

describeUnless(without, "Redis over TLS", () => {
  it.live("the server's certificate, the client's, the user and the password are checked", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const { cert, certFile, key, keyFile } = yield* certificate
        const port = yield* Effect.promise(freePort)
        yield* serverOf({
          "tls-port": port,
          "tls-cert-file": certFile,
          "tls-key-file": keyFile,
          "tls-ca-cert-file": certFile,
          user: "ada on >s3cret/ ~* &* +@all"
        })
        const tls = { ca: cert, cert, key }
        const url = `rediss://ada:s3cret%2F@127.0.0.1:${port}`
        const client = yield* open({ url, tls })
        yield* client.set("a", "1")

        const named = yield* Layer.build(builtIn.layer({ _tag: "rediss", url, tls } as { readonly _tag: string }))
        assert.strictEqual(yield* new Client(yield* Effect.provide(Backend, named)).get("a"), "1")

        const refused = (options: RedisBackend.Options) =>
          Effect.map(Effect.flip(open(options)), ({ message }) => {
            assert.notInclude(message, "s3cret")
            return message
          })
        const unknown = /^Denied: The certificate for the Redis server .* is not accepted .*Nothing was read or written/
        assert.match(yield* refused({ url }), unknown)
        assert.match(yield* refused({ url: url.replace("127.0.0.1", "localhost"), tls }), unknown)
        assert.match(yield* refused({ url, tls: { ca: cert } }), unknown)
        assert.match(yield* refused({ url: url.replace("s3cret", "wrong"), tls }), /^Denied: .* refuses this user/)
      })
    )
  )

  it.live("what is no address is refused before anything is sent", () =>
    Effect.forEach(["redis:", "http://127.0.0.1", "redis://ada:s3cret@:x"], (url) =>
      Effect.map(Effect.flip(Effect.scoped(open({ url }))), ({ message }) => {
        assert.match(message, /^InvalidInput: .*Nothing was opened/)
        assert.notInclude(message, "s3cret")
      })
    )
  )
})
